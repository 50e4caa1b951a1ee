//! The only way for a Rust test to skip a check. Scripts use `skip.py`, which follows the same rule.

use std::{env, io, io::Write as _, thread};

/// Reports that the running test lacks a tool or a privilege. With `FORBID_SKIPS=1`, as in CI, the test fails.
#[track_caller]
pub(crate) fn skip(reason: &str) {
    let is_forbidden = env::var("FORBID_SKIPS").is_ok_and(|value| value == "1");
    assert!(!is_forbidden, "{reason}, and FORBID_SKIPS=1 allows no test to skip");
    // The test harness would hide the output of `eprintln!` when the test passes.
    let line = format!("SKIPPED {}: {reason}\n", thread::current().name().unwrap_or("a check"));
    io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}
