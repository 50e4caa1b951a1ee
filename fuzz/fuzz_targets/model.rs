//! Arbitrary bytes as operations and faults on a cluster, against a map. The checks are in `sim/harness/fuzzing`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::model(data));
