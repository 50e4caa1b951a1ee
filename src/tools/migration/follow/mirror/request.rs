//! Sends requests that may hold secrets to the target.

use client::{LeaderClient, Value};
use tool::{Failure, output::escape_controls};

/// Sends a request once. A failure shows only its first two words, because the others may have password hashes.
pub(super) fn send<W: AsRef<[u8]>>(
    target: &mut LeaderClient<'_>,
    words: &[W],
) -> Result<Value, Failure> {
    let why = match target.try_call(words) {
        Ok(Value::Error(why)) => escape_controls(why),
        Ok(reply) => return Ok(reply),
        Err(error) => error.to_string(),
    };
    let name = Vec::from_iter(words.iter().take(2).map(|it| String::from_utf8_lossy(it.as_ref())));
    Err(Failure::Remote(format!("{} refuses {}: {why}", target.nodes.addresses, name.join(" "))))
}
