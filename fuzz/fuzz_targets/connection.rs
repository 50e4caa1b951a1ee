//! Arbitrary bytes as what a client sends to a connection. The body says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::connection(data));
