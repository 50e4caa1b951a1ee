//! `--strict`: what a subcommand skips and reports becomes a failure.
//!
//! The subcommand still does the rest of its work. What the user has excluded with a flag is not a skip.
//! `docs/reference/tools.md` lists the skips of each subcommand.

use crate::failure::Failure;

/// Fails if `is_strict` and anything was `skipped`. Each element describes one skip.
pub fn check(is_strict: bool, skipped: impl IntoIterator<Item = String>) -> Result<(), Failure> {
    let skipped = Vec::from_iter(skipped);
    if !is_strict || skipped.is_empty() {
        return Ok(());
    }
    Err(Failure::Remote(format!("--strict: the result is incomplete:\n  {}", skipped.join("\n  "))))
}
