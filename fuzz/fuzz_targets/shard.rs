//! Arbitrary bytes as what a node of another shard sends. The body says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::shard(data));
