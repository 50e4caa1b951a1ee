//! Arbitrary bytes as what the strong databases read from members and from the disk. The checks are in
//! `sim/harness/fuzzing`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::strong(data));
