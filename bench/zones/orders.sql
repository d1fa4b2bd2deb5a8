-- An order-entry load after TPC-C: its tables, transactions and mix, without think times.
-- It has 10 warehouses, and a tenth of TPC-C's items and customers. It is no TPC result.
CREATE TABLE warehouse (id int PRIMARY KEY, tax numeric, ytd numeric);
CREATE TABLE district (w int, id int, tax numeric, ytd numeric, next_order int, PRIMARY KEY (w, id));
CREATE TABLE customer (w int, d int, id int, discount numeric, balance numeric, payments int, data text,
    PRIMARY KEY (w, d, id)) WITH (fillfactor = 90);
CREATE TABLE history (w int, d int, customer int, at timestamptz, amount numeric);
CREATE TABLE item (id int PRIMARY KEY, price numeric, name text);
CREATE TABLE stock (w int, item int, quantity int, ytd int, data text, PRIMARY KEY (w, item)) WITH (fillfactor = 90);
CREATE TABLE orders (w int, d int, id int, customer int, at timestamptz, carrier int, PRIMARY KEY (w, d, id));
CREATE INDEX ON orders (w, d, customer, id);
CREATE TABLE new_order (w int, d int, id int, PRIMARY KEY (w, d, id));
CREATE TABLE order_line (w int, d int, id int, line int, item int, quantity int, amount numeric, delivered timestamptz,
    PRIMARY KEY (w, d, id, line));

INSERT INTO warehouse SELECT w, 0.1, 0 FROM generate_series(1, 10) w;
INSERT INTO district SELECT id, d, 0.1, 0, 301 FROM warehouse, generate_series(1, 10) d;
INSERT INTO customer SELECT w, id, c, 0.05, 0, 0, repeat(md5(c::text), 12) FROM district, generate_series(1, 300) c;
INSERT INTO item SELECT i, 1 + i % 100, md5(i::text) FROM generate_series(1, 10000) i;
INSERT INTO stock SELECT w.id, i.id, 50, 0, repeat(name, 8) FROM warehouse w, item i ORDER BY 1, 2;
INSERT INTO orders SELECT w, d, id, id, now(), CASE WHEN id <= 210 THEN 1 END FROM customer;
INSERT INTO new_order SELECT w, d, id FROM orders WHERE carrier IS NULL;
INSERT INTO order_line SELECT w, d, id, line, random(1, 10000), 5, 10, NULL FROM orders, generate_series(1, 10) line;

CREATE FUNCTION new_order(w_id int, d_id int, c_id int) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
    o_id int; i_id int; n int := 0; wanted int; cost numeric; total numeric := 0; rate numeric;
BEGIN
    SELECT (1 + tax) * (1 - discount) INTO STRICT rate FROM warehouse JOIN customer c ON c.w = warehouse.id
        WHERE c.w = w_id AND c.d = d_id AND c.id = c_id;
    UPDATE district SET next_order = next_order + 1 WHERE w = w_id AND id = d_id RETURNING next_order - 1 INTO o_id;
    INSERT INTO orders VALUES (w_id, d_id, o_id, c_id, now());
    INSERT INTO new_order VALUES (w_id, d_id, o_id);
    -- In the order of items, so that two orders can't deadlock.
    FOR i_id IN SELECT DISTINCT random(1, 10000) FROM generate_series(1, random(5, 15)) ORDER BY 1 LOOP
        n := n + 1;
        wanted := random(1, 10);
        SELECT price * wanted INTO STRICT cost FROM item WHERE id = i_id;
        UPDATE stock SET ytd = ytd + wanted, quantity = quantity - wanted + CASE WHEN quantity < wanted + 10 THEN 91 ELSE 0 END
            WHERE w = w_id AND item = i_id;
        INSERT INTO order_line VALUES (w_id, d_id, o_id, n, i_id, wanted, cost);
        total := total + cost;
    END LOOP;
    RETURN total * rate;
END $$;

CREATE FUNCTION payment(w_id int, d_id int, c_id int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    paid numeric := random(1, 5000);
BEGIN
    UPDATE warehouse SET ytd = ytd + paid WHERE id = w_id;
    UPDATE district SET ytd = ytd + paid WHERE w = w_id AND id = d_id;
    UPDATE customer SET balance = balance - paid, payments = payments + 1 WHERE w = w_id AND d = d_id AND id = c_id;
    INSERT INTO history VALUES (w_id, d_id, c_id, now(), paid);
END $$;

CREATE FUNCTION order_status(w_id int, d_id int, c_id int) RETURNS SETOF order_line LANGUAGE sql AS $$
    SELECT * FROM order_line WHERE w = w_id AND d = d_id
        AND id = (SELECT max(id) FROM orders WHERE w = w_id AND d = d_id AND customer = c_id) $$;

CREATE FUNCTION delivery(w_id int, carrier_id int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    o_id int; c_id int; total numeric;
BEGIN
    FOR d_id IN 1..10 LOOP
        DELETE FROM new_order WHERE w = w_id AND d = d_id
            AND id = (SELECT min(id) FROM new_order WHERE w = w_id AND d = d_id) RETURNING id INTO o_id;
        CONTINUE WHEN NOT FOUND;
        UPDATE orders SET carrier = carrier_id WHERE w = w_id AND d = d_id AND id = o_id RETURNING customer INTO c_id;
        WITH lines AS (UPDATE order_line SET delivered = now() WHERE w = w_id AND d = d_id AND id = o_id RETURNING amount)
            SELECT sum(amount) INTO total FROM lines;
        UPDATE customer SET balance = balance + total WHERE w = w_id AND d = d_id AND id = c_id;
    END LOOP;
END $$;

CREATE FUNCTION stock_level(w_id int, d_id int) RETURNS int8 LANGUAGE sql AS $$
    SELECT count(DISTINCT item) FROM order_line l JOIN stock USING (w, item)
        WHERE w = w_id AND d = d_id AND stock.quantity < 15
            AND id >= (SELECT next_order - 20 FROM district WHERE w = w_id AND id = d_id) $$;
