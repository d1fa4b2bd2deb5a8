-- The test's own objects. They find the tables and sequences of a script by the search path.
CREATE SCHEMA harness;
CREATE SCHEMA script;
SET search_path = harness;
CREATE TABLE bystander (id int PRIMARY KEY, visits int);
INSERT INTO bystander VALUES (1, 0);

-- Triggers and checks watch only the subject, so that no other session takes a sequence's value.
CREATE FUNCTION is_subject() RETURNS bool STABLE
    RETURN current_setting('application_name') = 'subject';
CREATE FUNCTION microseconds() RETURNS bigint VOLATILE
    RETURN extract(epoch FROM clock_timestamp()) * 1e6;

-- The gate (gate.rs). It calls nothing that is declared VOLATILE, so the server has no reason to
-- treat a statement with a gate in another way than one without.
CREATE FUNCTION read_file(text, missing_ok bool) RETURNS text STABLE STRICT
    LANGUAGE internal AS 'pg_read_file_all_missing';
CREATE FUNCTION client_request() RETURNS text STABLE LANGUAGE internal AS 'current_query';
CREATE FUNCTION await_writer(pipe text) RETURNS void STABLE LANGUAGE plpgsql AS $$
BEGIN
    -- An error that is caught within COMMIT fails an assertion of PostgreSQL itself.
    IF client_request() <> 'COMMIT' THEN
        PERFORM read_file(current_setting('harness.gate') || '/' || pipe, true);
    END IF;
EXCEPTION WHEN internal_error THEN
    -- The pipe is open, and the function has failed to seek in it.
END $$;

-- A function that is not VOLATILE can write only through another one.
CREATE FUNCTION append_to_log(x bigint) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    place int := coalesce((SELECT id FROM log ORDER BY id DESC LIMIT 1), 0) + 1;
BEGIN
    INSERT INTO log VALUES (place, x);
    RETURN place;
END $$;
CREATE FUNCTION lock_row(x bigint) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT v FROM t WHERE id = x FOR UPDATE);
END $$;
CREATE FUNCTION change_row(x bigint) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    UPDATE t SET w = w + 1 WHERE id = x;
    RETURN found::int;
END $$;

-- Each of these exists as NAME_volatile, NAME_stable and NAME_immutable, whatever it does.
DO $do$
DECLARE
    name text;
    body text;
    volatility text;
BEGIN
    FOR name, body IN VALUES
        ('say', $$ RAISE NOTICE 'evaluated for %', x; RETURN x; $$),
        ('refuse', $$ IF x % 10 = 5 THEN RAISE 'refused %', x; END IF; RETURN x; $$),
        ('current_number', $$ RETURN currval('s'); $$),
        ('last_number', $$ RETURN lastval(); $$),
        ('next_number', $$ RETURN nextval('s'); $$),
        ('recall', $$ RETURN current_setting('harness.last'); $$),
        ('remember', $$ RETURN current_setting('harness.last')::int
            + 0 * set_config('harness.last', coalesce(x, 0)::text, false)::int; $$),
        ('trace', $$ RETURN append_to_log(x); $$),
        ('digest', $$ RETURN (SELECT coalesce(sum(id + coalesce(v, 0)), 0) % 1000 FROM (
            (SELECT id, v FROM t ORDER BY id DESC LIMIT 20)
            UNION ALL (SELECT id, v FROM u ORDER BY id DESC LIMIT 20))); $$),
        ('gate', $$ IF x % 100 >= current_setting('harness.stop')::int THEN
            PERFORM await_writer('entry'), await_writer('exit'); END IF; RETURN x; $$)
    LOOP
        FOREACH volatility IN ARRAY '{volatile, stable, immutable}'::text[] LOOP
            EXECUTE format(
                'CREATE FUNCTION %s_%s(x bigint) RETURNS int %2$s LANGUAGE plpgsql AS %L',
                name, volatility, 'BEGIN' || body || 'END');
        END LOOP;
    END LOOP;
    -- Aggregates whose transition functions call some of them.
    FOREACH name IN ARRAY '{say, digest, trace, remember, next_number}'::text[] LOOP
        EXECUTE format('CREATE FUNCTION %s_step(state int, x bigint) RETURNS int
            LANGUAGE plpgsql AS $$ BEGIN RETURN (state + %1$s_volatile(x)) %% 1000; END $$', name);
        EXECUTE format(
            'CREATE AGGREGATE %s_sum(bigint) (SFUNC = %1$s_step, STYPE = int, INITCOND = 0)', name);
    END LOOP;
END $do$;
RESET search_path;
