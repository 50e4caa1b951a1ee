//! Arbitrary bytes as an archive in S3. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/s3_archive.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    body::s3_archive(data);
});
