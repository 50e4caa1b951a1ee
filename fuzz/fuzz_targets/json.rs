//! Arbitrary bytes as JSON text and as a stored document. The checks are in `src/redis/json/tests/fuzzing`.

#![no_main]

#[expect(dead_code, reason = "the file has the bodies of two targets")]
#[path = "../../src/redis/json/tests/fuzzing/mod.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::document(data));
