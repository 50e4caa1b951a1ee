//! Sends one administrative request to one node, on a connection of its own.

use std::time::Duration;

use crate::cli::{
    client::{Access, Connection, Target, Value},
    failure::Failure,
};

/// How long a node may take to answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a request, and returns the reply as text. An error that begins with ERR is a refusal; any other error may be
/// temporary.
pub(super) fn ask(node: &Target, access: &Access, request: &[&str]) -> Result<String, Failure> {
    let reply =
        Connection::enter(node, access, TIMEOUT).and_then(|mut connection| connection.ask(request));
    let reply = reply.map_err(|error| node.unreachable(&error))?;
    let Some(error) = reply.error() else {
        return Ok(match reply {
            Value::Integer(number) => number.to_string(),
            _ => String::from_utf8_lossy(reply.text().unwrap_or_default()).replace('\r', ""),
        });
    };
    Err(match error.strip_prefix("ERR ") {
        Some(why) if why.starts_with("unknown command") => {
            let what = request.first().unwrap_or(&"").to_lowercase();
            Failure::Refused(format!("{node} runs a release that can't change {what}; upgrade it"))
        }
        Some(why) => Failure::Refused(why.to_owned()),
        None => Failure::Remote(format!("{node} says: {error}")),
    })
}

/// Like `ask`, but parses the reply as JSON.
pub(super) fn ask_json(
    node: &Target,
    access: &Access,
    request: &[&str],
) -> Result<serde_json::Value, Failure> {
    let unreadable = |_| Failure::Remote(format!("{node} sent no JSON for {}", request.join(" ")));
    serde_json::from_str(&ask(node, access, request)?).map_err(unreadable)
}
