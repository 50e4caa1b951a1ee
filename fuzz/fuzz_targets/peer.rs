//! Arbitrary bytes as what a peer sends to a node. The body says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::peer(data));
