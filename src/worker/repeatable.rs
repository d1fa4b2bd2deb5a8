//! The volatile functions that may run early or twice, by their names in C.

/// Their results are as good at one time as at another, and they change nothing.
const TIMELESS: [&str; 12] = [
    "clock_timestamp",
    "gen_random_uuid",
    "pg_random_bytes",
    "pg_random_uuid",
    "pg_gen_salt",
    "pg_gen_salt_rounds",
    "timeofday",
    "uuid_generate_v1",
    "uuid_generate_v1mc",
    "uuid_generate_v4",
    "uuidv7",
    "uuidv7_interval",
];

/// Likewise, but they take the next values of a generator for which a session can choose a seed.
const RANDOM: [&str; 5] = [
    "drandom",
    "drandom_normal",
    "int4random",
    "int8random",
    "numeric_random",
];

/// A rollback takes back all that they do. What the code of PL/pgSQL calls is looked at by itself.
const TRANSACTIONAL: [&str; 9] = [
    "currval_oid",
    "lastval",
    "moddatetime",
    "pg_notify",
    "plpgsql_call_handler",
    "suppress_redundant_updates_trigger",
    "tsvector_update_trigger_bycolumn",
    "tsvector_update_trigger_byid",
    "unique_key_recheck",
];

/// Whether a function may run before its turn.
#[must_use]
pub fn is_timeless(symbol: &str) -> bool {
    TIMELESS.contains(&symbol) || RANDOM.contains(&symbol)
}

/// Whether nobody can tell if a function has run in a transaction that was rolled back.
#[must_use]
pub fn is_repeatable(symbol: &str, has_seed: bool) -> bool {
    TRANSACTIONAL.contains(&symbol)
        || symbol.starts_with("RI_FKey_")
        || TIMELESS.contains(&symbol)
        || RANDOM.contains(&symbol) && !has_seed
}
