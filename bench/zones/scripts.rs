//! Scripts of pgbench for the tables of `orders.sql` and `shop.sql`.

/// An order with five lines, in three statements.
pub const ORDER: &str = r"\set user random(1, 10000)
    \set first random(0, 9999) * 5
    BEGIN;
    INSERT INTO shop.orders (user_id) VALUES (:user) RETURNING id \gset
    INSERT INTO shop.lines (order_id, product_id) SELECT :id, :first::int + n FROM generate_series(1, 5) n;
    UPDATE shop.products SET stock = stock - 1 WHERE id > :first::int AND id <= :first::int + 5;
    COMMIT;";

/// One job is added. The oldest free one is claimed, and deleted when it is done.
pub const JOB: &str = r"INSERT INTO shop.jobs (task) VALUES ('send a mail');
    BEGIN;
    SELECT id FROM shop.jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED \gset
    DELETE FROM shop.jobs WHERE id = :id;
    COMMIT;";

pub const SCHEMA_CHANGES: &str = "CREATE TABLE d (id serial PRIMARY KEY, v text UNIQUE);
    ALTER TABLE d ADD w int;
    CREATE INDEX ON d (w);
    DROP TABLE d;";

const CHOICE: &str = "\\set w random(1, 10)\n\\set d random(1, 10)\n\\set c random(1, 300)";

const PAYMENT: &str = r"\set paid random(1, 5000)
    BEGIN;
    UPDATE warehouse SET ytd = ytd + :paid WHERE id = :w;
    UPDATE district SET ytd = ytd + :paid WHERE w = :w AND id = :d;
    UPDATE customer SET balance = balance - :paid, payments = payments + 1 WHERE w = :w AND d = :d AND id = :c;
    INSERT INTO history VALUES (:w, :d, :c, now(), :paid);
    COMMIT;";

/// It has ten lines. Their items rise, so that two orders can't deadlock.
fn new_order() -> String {
    let head = r"BEGIN;
        SELECT tax, discount FROM warehouse JOIN customer c ON c.w = warehouse.id WHERE c.w = :w AND c.d = :d AND c.id = :c;
        UPDATE district SET next_order = next_order + 1 WHERE w = :w AND id = :d RETURNING next_order - 1 AS o \gset
        INSERT INTO orders VALUES (:w, :d, :o, :c, now());
        INSERT INTO new_order VALUES (:w, :d, :o);";
    let line = |n: u32| {
        format!(
            r"
            \set i {n} * 1000 - random(0, 999)
            \set wanted random(1, 10)
            SELECT price * :wanted AS cost FROM item WHERE id = :i \gset
            UPDATE stock SET ytd = ytd + :wanted, quantity = quantity - :wanted + CASE WHEN quantity < :wanted + 10 THEN 91 ELSE 0 END WHERE w = :w AND item = :i;
            INSERT INTO order_line VALUES (:w, :d, :o, {n}, :i, :wanted, :cost);"
        )
    };
    format!("{head}{}\nCOMMIT;", String::from_iter((1..=10).map(line)))
}

fn delivery() -> String {
    let district = |d: u32| {
        format!(
            r"
            WITH oldest AS (DELETE FROM new_order WHERE w = :w AND d = {d} AND id = (SELECT min(id) FROM new_order WHERE w = :w AND d = {d}) RETURNING id)
                SELECT coalesce(min(id), 0) AS o FROM oldest \gset
            \if :o > 0
            UPDATE orders SET carrier = :d WHERE w = :w AND d = {d} AND id = :o RETURNING customer AS c \gset
            WITH lines AS (UPDATE order_line SET delivered = now() WHERE w = :w AND d = {d} AND id = :o RETURNING amount)
                SELECT sum(amount) AS total FROM lines \gset
            UPDATE customer SET balance = balance + :total WHERE w = :w AND d = {d} AND id = :c;
            \endif"
        )
    };
    format!(
        "BEGIN;{}\nCOMMIT;",
        String::from_iter((1..=10).map(district))
    )
}

/// The transactions of TPC-C, with their parts in per cent. Those that write are calls of
/// functions, or else a client sends their statements one by one.
pub fn tpcc(as_functions: bool) -> [(String, u32); 5] {
    let either = |call: &str, statements: String| match as_functions {
        true => format!("SELECT {call};"),
        false => statements,
    };
    [
        (either("new_order(:w, :d, :c)", new_order()), 45),
        (either("payment(:w, :d, :c)", PAYMENT.into()), 43),
        ("SELECT order_status(:w, :d, :c);".into(), 4),
        (either("delivery(:w, :d)", delivery()), 4),
        ("SELECT stock_level(:w, :d);".into(), 4),
    ]
    .map(|(script, weight)| (format!("{CHOICE}\n{script}"), weight))
}
