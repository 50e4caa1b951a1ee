//! Arbitrary bytes for `harness::fuzzing::lua`, which says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::lua(data));
