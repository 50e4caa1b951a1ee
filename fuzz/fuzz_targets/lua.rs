//! Arbitrary bytes as scripts and their parsers. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/lua.rs"]
pub mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::lua(data));
