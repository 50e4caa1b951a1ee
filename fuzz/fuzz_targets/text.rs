//! Arbitrary bytes as lines of text. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/requests.rs"]
pub mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::text(data));
