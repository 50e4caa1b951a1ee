//! Arbitrary bytes as what a peer sends to a node. The checks are in `sim/harness/fuzzing`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::peer(data));
