//! What the subcommands for operators share: the choice of a node, single requests to it, and errors as JSON.

use std::time::Duration;

use clap::Args;
use client::{ConnectOptions, Remote, Target, Targets, Value};
use serde::de::DeserializeOwned;
use serde_json::json;
use tool::{Failure, output::print};

use crate::cli::login::Login;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

// The flags of `members` and `shards`, which may also follow their own subcommands.
#[derive(Debug, Args)]
pub(super) struct ClusterFlags {
    /// Ask one of these nodes of the cluster
    #[arg(value_name = "HOST:PORT,...", default_value = "localhost:9000")]
    node: String,

    /// Ask one of these nodes of the cluster; use this flag after a command
    #[arg(long, value_name = "HOST:PORT,...")]
    at: Option<String>,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,

    #[command(flatten)]
    pub(super) login: Login,
}

impl ClusterFlags {
    pub(super) fn nodes(&self) -> &str {
        self.at.as_ref().unwrap_or(&self.node)
    }
}

/// Connects to one of a list of nodes.
pub(super) fn choose_node(nodes: &str, login: &Login) -> Result<Remote, Failure> {
    let nodes = Targets::parse(nodes)?;
    Remote::connect_any(&nodes, &login.options()?.for_targets(&nodes)?, TIMEOUT)
}

/// Returns `outcome`. If it is a failure and `json` is set, also prints it on stdout, where programs expect a result.
pub(super) fn with_json_error(json: bool, outcome: Result<(), Failure>) -> Result<(), Failure> {
    if json && let Err(failure) = &outcome {
        print(format_args!("{}\n", json!({ "error": failure.to_string() })));
    }
    outcome
}

/// Sends STATUS or STATUSJSON, and returns the reply.
pub(crate) fn fetch_status(remote: &mut Remote, command: &str) -> Result<String, Failure> {
    let (reply, node) = (remote.request(&[command])?, &remote.address);
    match reply.error() {
        Some(error) => Err(Failure::Remote(format!("{node} refused to show its status: {error}"))),
        None => Ok(reply.lossy_text().replace('\r', "")),
    }
}

/// Sends a request on a new connection, and returns the reply as text. An error that begins with ERR is a refusal; any
/// other error may be temporary.
pub(super) fn call(
    node: &Target,
    options: &ConnectOptions,
    request: &[&str],
) -> Result<String, Failure> {
    let reply = Remote::connect(node, options, TIMEOUT)?.request(request)?;
    let Some(error) = reply.error() else {
        return Ok(match reply {
            Value::Integer(number) => number.to_string(),
            _ => reply.lossy_text().replace('\r', ""),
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

/// Like `call`, but parses the reply as JSON.
pub(super) fn call_json<T: DeserializeOwned>(
    node: &Target,
    options: &ConnectOptions,
    request: &[&str],
) -> Result<T, Failure> {
    let unreadable = |_| Failure::Remote(format!("{node} sent no JSON for {}", request.join(" ")));
    serde_json::from_str(&call(node, options, request)?).map_err(unreadable)
}
