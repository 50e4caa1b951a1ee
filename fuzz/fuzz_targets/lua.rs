//! Arbitrary bytes for `quorate::fuzzing::lua`, which says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::fuzzing::lua(data));
