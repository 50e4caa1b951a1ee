//! Makes a failure of what a subcommand has left out: always if data is missing, and with `--strict` for other skips.
//!
//! The subcommand still does the rest of its work. What the user has excluded with a flag is not a skip.
//! `docs/reference/tools.md` lists the skips of each subcommand.

use crate::failure::Failure;

/// Fails if anything is `missing` that the user has asked for. Each element describes one part.
pub fn require(missing: impl IntoIterator<Item = String>) -> Result<(), Failure> {
    let missing = Vec::from_iter(missing);
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::Remote(format!("the result is incomplete:\n  {}", missing.join("\n  "))))
}

/// Fails if `is_strict` and anything was `skipped`. Each element describes one skip.
pub fn check(is_strict: bool, skipped: impl IntoIterator<Item = String>) -> Result<(), Failure> {
    require(skipped.into_iter().filter(|_| is_strict))
        .map_err(|failure| Failure::Remote(format!("--strict: {failure}")))
}
