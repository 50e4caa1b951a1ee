//! Arbitrary definitions, documents, queries and parts of shards. The checks are in `src/redis/search/tests`.

#![no_main]

#[path = "../../src/redis/search/tests/fuzzing.rs"]
mod fuzzing;
#[path = "../../src/redis/search/tests/server.rs"]
mod server;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::check(data));
