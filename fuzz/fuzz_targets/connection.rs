//! Arbitrary bytes as what a client sends to a connection. The checks are in `sim/harness/fuzzing`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::connection(data));
