-- A web shop with serial keys and foreign keys, and a queue of jobs.
CREATE SCHEMA shop;
CREATE TABLE shop.users (id bigserial PRIMARY KEY, email text UNIQUE);
CREATE TABLE shop.products (id bigserial PRIMARY KEY, stock int) WITH (fillfactor = 90);
CREATE TABLE shop.orders (id bigserial PRIMARY KEY, user_id bigint REFERENCES shop.users,
    token uuid UNIQUE DEFAULT gen_random_uuid());
CREATE TABLE shop.lines (id bigserial PRIMARY KEY, order_id bigint REFERENCES shop.orders ON DELETE CASCADE,
    product_id bigint REFERENCES shop.products);
CREATE INDEX ON shop.lines (order_id);
CREATE TABLE shop.jobs (id bigserial PRIMARY KEY, task text);

INSERT INTO shop.users (email) SELECT i || '@example.org' FROM generate_series(1, 10000) i;
INSERT INTO shop.products (stock) SELECT 1000000 FROM generate_series(1, 50000);
-- So that no plan is made for empty tables.
INSERT INTO shop.orders (user_id) SELECT id FROM shop.users;
INSERT INTO shop.lines (order_id, product_id) SELECT id, id FROM shop.orders;
INSERT INTO shop.jobs (task) SELECT 'send a mail' FROM generate_series(1, 2000);
