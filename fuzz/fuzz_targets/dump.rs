//! Arbitrary bytes as the payload of RESTORE. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/dump.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::dump(data));
