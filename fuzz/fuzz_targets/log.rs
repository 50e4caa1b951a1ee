//! Arbitrary bytes as a data directory. The body says what must hold.

#![no_main]

#[path = "../../sim/harness/fuzzing/directory.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::log(data));
