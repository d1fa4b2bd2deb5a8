CREATE SCHEMA jobs;
SET search_path = jobs;
CREATE TABLE users (id int4 PRIMARY KEY, email text, n int4 DEFAULT 0);
INSERT INTO users SELECT g, g FROM generate_series(1, 200000) g;
CREATE TABLE events (id bigserial PRIMARY KEY, user_id int4 REFERENCES users, v int4);
CREATE TABLE docs (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), v int4);
CREATE TABLE kv (k int4 PRIMARY KEY, v int4);

CREATE TABLE audit (id bigserial PRIMARY KEY, what text);
CREATE TABLE audited (id int4 PRIMARY KEY, n int4 DEFAULT 0);
INSERT INTO audited SELECT generate_series(1, 200000);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO jobs.audit (what) VALUES (NEW.id); RETURN NEW; END';
CREATE TRIGGER note AFTER UPDATE ON audited FOR EACH ROW EXECUTE FUNCTION note();

CREATE TABLE people (id bigserial PRIMARY KEY, email text, deleted bool DEFAULT false);
CREATE UNIQUE INDEX ON people (lower(email)) WHERE NOT deleted;

CREATE TABLE metrics (id bigserial, day int4, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
CREATE TABLE metrics0 PARTITION OF metrics FOR VALUES IN (0);
CREATE TABLE metrics1 PARTITION OF metrics FOR VALUES IN (1);
CREATE TABLE metrics2 PARTITION OF metrics FOR VALUES IN (2);
CREATE TABLE metrics3 PARTITION OF metrics FOR VALUES IN (3);

CREATE FUNCTION slug(t text) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN lower(t); END';
ANALYZE;
