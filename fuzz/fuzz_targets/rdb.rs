//! Arbitrary bytes for `quorate::fuzzing::rdb`, which says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::fuzzing::rdb(data));
