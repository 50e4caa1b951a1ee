//! Arbitrary bytes as operations and faults on a cluster, against a map. The body says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::model(data));
