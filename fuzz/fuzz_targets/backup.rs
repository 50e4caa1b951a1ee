//! Arbitrary bytes as a backup. The body says what must hold.

#![no_main]

#[path = "../../sim/harness/fuzzing/backup.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::backup(data));
