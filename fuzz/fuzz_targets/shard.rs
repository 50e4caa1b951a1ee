//! Arbitrary bytes as what a node of another shard sends. The checks are in `sim/harness/fuzzing`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::shard(data));
