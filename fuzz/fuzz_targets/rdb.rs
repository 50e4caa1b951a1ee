//! Arbitrary bytes for `harness::fuzzing::rdb`, which says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::rdb(data));
