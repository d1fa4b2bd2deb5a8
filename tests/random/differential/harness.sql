-- The test's own objects. No template changes them.
GRANT USAGE ON SCHEMA harness TO PUBLIC;
CREATE EXTENSION postgres_fdw SCHEMA harness;
CREATE ROLE kept_a;
CREATE ROLE kept_b;
CREATE TABLE harness.audit (what text);
ALTER TABLE harness.audit REPLICA IDENTITY FULL;
GRANT ALL ON harness.audit TO PUBLIC;

-- Where a change is applied, a trigger may not write to replicated tables.
CREATE FUNCTION harness.audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF current_setting('session_replication_role') <> 'replica' THEN
        INSERT INTO harness.audit VALUES (concat_ws(' ', TG_NAME, TG_OP, TG_TABLE_NAME));
    END IF;
    IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
    RETURN NEW;
END $$;

CREATE FUNCTION harness.audit_event() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO harness.audit VALUES (concat_ws(' ', TG_EVENT, TG_TAG));
END $$;

-- LIKE copies even invalid indexes, which the reference lacks. So this DROP must not be audited either.
CREATE PROCEDURE harness.drop_leftovers(t regclass) LANGUAGE plpgsql SET event_triggers = off AS $$
DECLARE
    leftover regclass;
BEGIN
    FOR leftover IN SELECT indexrelid FROM pg_index WHERE indrelid = t AND NOT indisvalid AND indexrelid::regclass::text ~ '_cc(new|old)' LOOP
        EXECUTE 'DROP INDEX ' || leftover;
    END LOOP;
END $$;

-- Does not compress, so it goes to a TOAST table.
CREATE FUNCTION harness.wide(g int8) RETURNS bytea IMMUTABLE
    RETURN (SELECT string_agg(sha512(int8send(g + i)), '') FROM generate_series(1, CASE WHEN g % 4 = 0 THEN 36 ELSE 1 END) i);

-- An expression of this type, in terms of an integer "g".
CREATE FUNCTION harness.value(type regtype) RETURNS text STABLE LANGUAGE plpgsql AS $$
DECLARE
    t pg_type := (SELECT p FROM pg_type p WHERE oid = type);
BEGIN
    RETURN format('(%s)::%s', CASE
        WHEN t.typtype = 'd' THEN harness.value(t.typbasetype)
        WHEN t.typtype = 'e' THEN format('(enum_range(NULL::%s))[1 + g %% 3]', type)
        WHEN t.typtype = 'c' THEN (SELECT format('ROW(%s)', string_agg(harness.value(atttypid), ', ' ORDER BY attnum))
            FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped)
        WHEN t.typname = 'regrole' THEN $e$CASE g % 50 WHEN 49 THEN 'kept_b' ELSE 'kept_a' END$e$
        WHEN t.typname = 'regclass' THEN $e$'harness.audit'$e$
        WHEN t.typname = 'bool' THEN 'g % 2 = 0'
        WHEN t.typname = 'timestamptz' THEN 'to_timestamp(g)'
        WHEN t.typname = 'jsonb' THEN 'to_jsonb(g)'
        WHEN t.typname = 'bytea' THEN 'harness.wide(g)'
        WHEN t.typname = '_int4' THEN 'ARRAY[g, g % 3]'
        WHEN t.typname = 'int4range' THEN 'int4range(g::int, g::int + 1)'
        WHEN t.typname = 'int4' THEN 'g % 30 + 1'
        WHEN t.typcategory IN ('N', 'S') THEN 'g'
        ELSE 'NULL' END, type);
END $$;

-- The columns that hold no values of sequences.
CREATE FUNCTION harness.columns(t regclass) RETURNS TABLE (attname name, attnum int2, atttypid oid, attgenerated "char") STABLE LANGUAGE sql
    AS $$ SELECT attname, attnum, atttypid, attgenerated FROM pg_attribute
          WHERE attrelid = t AND attnum > 0 AND NOT attisdropped AND attname !~ '^s\d+$' $$;

CREATE FUNCTION harness.readable(t regclass) RETURNS text STABLE
    RETURN (SELECT string_agg(attname, ', ' ORDER BY attnum) FROM harness.columns(t));

-- The part of an INSERT between the table and FROM.
CREATE FUNCTION harness.rows(t regclass) RETURNS text STABLE
    RETURN (SELECT format('(%s) SELECT %s', string_agg(attname, ', ' ORDER BY attnum),
            string_agg(CASE attname WHEN 'id' THEN 'g' ELSE harness.value(atttypid) END, ', ' ORDER BY attnum))
        FROM harness.columns(t) WHERE attgenerated = '');

-- A digest of each replicated table, and of each large object.
CREATE FUNCTION harness.replicated() RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    t regclass;
BEGIN
    FOR t IN SELECT oid FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated LOOP
        RETURN QUERY EXECUTE format($q$SELECT concat(%L, ': ', count(*), ' rows, ', sum(hashtext(ROW(%s)::text))) FROM ONLY %s$q$,
            t, harness.readable(t), t);
    END LOOP;
    RETURN QUERY SELECT concat('large object ', oid, ': ', md5(lo_get(oid))) FROM pg_largeobject_metadata;
END $$;

CREATE VIEW harness.unlogged AS SELECT oid::regclass AS t FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relpersistence = 'u';

-- What unlogged.rs reads. Fails if a row violates a valid constraint; amcheck does that for unique indexes.
CREATE FUNCTION harness.unlogged() RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    t regclass;
    summary text;
    violated text;
BEGIN
    FOR t IN TABLE harness.unlogged LOOP
        EXECUTE format($q$SELECT concat_ws('|', %s, %L, coalesce(string_agg(coalesce(id, -1)::text, ' ' ORDER BY id), ''),
                coalesce(sum(hashtext(ROW(%s)::text)), 0) %s),
                min(CASE WHEN false THEN '' %s END) FROM ONLY %s own$q$,
            t::oid, t, harness.readable(t),
            (SELECT string_agg(format($q$, '%s %s', coalesce(sum(hashtext(%1$s::text)), 0)$q$, attname, atttypid), '')
             FROM harness.columns(t) WHERE atttypid < 16384 AND attgenerated = ''),
            (SELECT string_agg(format('WHEN %s THEN %L', CASE contype
                -- The planner would answer IS NULL from the constraint.
                WHEN 'n' THEN format('num_nulls(%s) > 0', a.attname)
                WHEN 'c' THEN format('NOT (%s)', pg_get_expr(conbin, conrelid))
                ELSE format('own.%s NOT IN (SELECT id FROM %s) AND own.%1$s IS NOT NULL', a.attname, confrelid::regclass) END, conname), ' ')
             FROM pg_constraint LEFT JOIN pg_attribute a ON (attrelid, attnum) = (conrelid, conkey[1])
             WHERE conrelid = t AND convalidated AND (contype IN ('n', 'c') OR contype = 'f' AND conparentid = 0)),
            t) INTO summary, violated;
        IF violated IS NOT NULL THEN
            RAISE 'an unlogged row violates a constraint' USING DETAIL = format('%s of %s', violated, t);
        END IF;
        RETURN NEXT summary;
    END LOOP;
END $$;

-- The rows of all unlogged tables, by the name of the table.
CREATE FUNCTION harness.export_unlogged() RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    t regclass;
    own text;
    result jsonb := '{}';
BEGIN
    FOR t IN TABLE harness.unlogged LOOP
        EXECUTE format('SELECT array_agg(own)::text FROM ONLY %s own', t) INTO own;
        result := result || jsonb_build_object(t::text, own);
    END LOOP;
    RETURN result;
END $$;

-- Runs on the reference only. Rules, triggers and checks are hidden meanwhile, because the rows may be older than these.
CREATE FUNCTION harness.import_unlogged(tables jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    c record;
    names text;
BEGIN
    FOR c IN SELECT t, relchecks, relhasrules, relhastriggers FROM harness.unlogged JOIN pg_class ON oid = t LOOP
        SELECT string_agg(attname, ', ') INTO names FROM pg_attribute
        WHERE attrelid = c.t AND attnum > 0 AND NOT attisdropped AND attgenerated = '';
        UPDATE pg_class SET (relchecks, relhasrules, relhastriggers) = (0, false, false) WHERE oid = c.t;
        EXECUTE format('DELETE FROM ONLY %s', c.t);
        EXECUTE format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %2$s FROM unnest(%3$L::%1$s[])', c.t, names, tables ->> c.t::text);
        UPDATE pg_class SET (relchecks, relhasrules, relhastriggers) = (c.relchecks, c.relhasrules, c.relhastriggers) WHERE oid = c.t;
    END LOOP;
END $$;

-- Indexes among which PostgreSQL chooses by the order of OIDs: for a numbered name, a foreign key, or a partitioned index.
-- Each member counts OIDs by itself, so in a group that is not the order of creation.
CREATE FUNCTION harness.ambiguous_indexes() RETURNS SETOF regclass LANGUAGE plpgsql AS $$ BEGIN
    RETURN QUERY SELECT oid::regclass FROM pg_class WHERE oid >= 16384 AND relname ~ '_(idx|key|excl)\d+$';
    RETURN QUERY SELECT unnest(twins)::regclass FROM (
        SELECT array_agg(indexrelid) AS twins, bool_or(relispartition) AS is_attached FROM pg_index JOIN pg_class c ON c.oid = indexrelid
        WHERE c.oid >= 16384 GROUP BY indrelid, indkey::text, indclass, indisunique, indpred IS NULL HAVING count(*) > 1) i
    WHERE is_attached OR EXISTS (SELECT FROM pg_constraint WHERE contype = 'f' AND conindid = ANY (twins));
END $$;
