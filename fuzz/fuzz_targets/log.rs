//! Arbitrary bytes as a data directory. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/directory.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::log(data));
