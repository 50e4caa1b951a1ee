//! Arbitrary bytes as a backup. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/backup.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::backup(data));
