//! The volatile functions that return at once, and wait for nobody.

use std::ffi::CStr;

/// Their names in C.
const BRIEF: [&CStr; 21] = [
    c"clock_timestamp",
    c"currval_oid",
    c"drandom",
    c"drandom_normal",
    c"gen_random_uuid",
    c"int4random",
    c"int8random",
    c"lastval",
    c"nextval_oid",
    c"numeric_random",
    c"pg_gen_salt",
    c"pg_gen_salt_rounds",
    c"pg_notify",
    c"pg_random_bytes",
    c"pg_random_uuid",
    c"timeofday",
    c"uuid_generate_v1",
    c"uuid_generate_v1mc",
    c"uuid_generate_v4",
    c"uuidv7",
    c"uuidv7_interval",
];

/// Whether the function with this name in C is one of them.
#[must_use]
pub fn is_brief(symbol: &CStr) -> bool {
    BRIEF.contains(&symbol)
}
