//! Arbitrary bytes as an RDB file. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/rdb.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::rdb(data));
