#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    postgres_r_fuzz::slots::check(input);
});
