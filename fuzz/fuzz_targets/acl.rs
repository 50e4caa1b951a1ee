//! Arbitrary bytes as an ACL file. The checks are in `sim/harness/fuzzing`.

#![no_main]

#[path = "../../sim/harness/fuzzing/acl_file.rs"]
pub mod body;

libfuzzer_sys::fuzz_target!(|data: &[u8]| body::acl_file(data));
