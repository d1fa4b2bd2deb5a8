//! The database: four large tables, one that the load changes, and one for each tenant.

use std::fmt;

/// The large tables are `history_1` and so on.
pub const HISTORIES: u64 = 4;
/// Rows of the table `busy`, for each megabyte of the database.
const BUSY_ROWS_PER_MB: u64 = 60;
/// A row of the large tables takes about 1 kB with its index entry.
const HISTORY_ROWS_PER_MB: u64 = 950;

#[derive(Clone, Copy)]
pub struct Size {
    pub megabytes: u64,
    pub tables: u64,
}

impl Size {
    pub fn busy_rows(self) -> u64 {
        self.megabytes * BUSY_ROWS_PER_MB
    }

    pub fn history_rows(self) -> u64 {
        self.megabytes * HISTORY_ROWS_PER_MB / HISTORIES
    }

    /// What psql runs before the group begins.
    pub fn script(self) -> String {
        let (busy, history, tables) = (self.busy_rows(), self.history_rows(), self.tables);
        format!(
            "CREATE TABLE busy (id int8 PRIMARY KEY, payload bytea) WITH (fillfactor = 45);
            INSERT INTO busy SELECT i, repeat('x', 320)::bytea FROM generate_series(0, {busy} - 1) i;
            SELECT format('CREATE TABLE history_%s AS SELECT i AS id, i %% 1000 AS kind,
                    repeat(md5(i::text), 30) AS note FROM generate_series(1, {history}) i', n),
                format('ALTER TABLE history_%s ADD PRIMARY KEY (id)', n)
                FROM generate_series(1, {HISTORIES}) n \\gexec
            SELECT format('CREATE TABLE tenant_%s (id uuid PRIMARY KEY DEFAULT uuidv7(), amount int4)', n)
                FROM generate_series(1, {tables}) n \\gexec
            VACUUM ANALYZE;"
        )
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MB, {} tables", self.megabytes, self.tables)
    }
}
