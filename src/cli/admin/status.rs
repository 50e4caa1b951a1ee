//! `quorate status HOST:PORT`: prints the STATUS of a node, with an exit code for scripts.

use std::time::Duration;

use clap::Args;
use client::{Remote, replies};
use tool::{
    Failure,
    output::{escape_controls, print},
};

use super::request::fetch_status;
use crate::cli::login::Login;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The start of the line that STATUS prints if the node can reach a majority. A second request could contradict
/// the printed text, and the user may be allowed no other command.
const REACHED: &str = "majority   reached";
/// The start of the line with the problems because of which the node refuses requests.
const CRITICAL: &str = "critical   ";

const EXAMPLES: &str = "\
Examples:
  quorate status                   ask the node at localhost:9000
  quorate status 9001              ask the node at another port
  quorate status db1,db2,db3 -t 1  ask the first of these that reaches a majority

The default --timeout is 5 seconds for each node.

The status lists the problems of all nodes, but the exit code is about the node that answers.
With exit code 0 the node serves. With exit code 1 it did not answer, reaches no majority, or has
another critical problem, such as a full disk or an incomplete copy.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Status {
    /// Ask one of these nodes [default: localhost:9000]
    #[arg(value_name = "HOST:PORT,...")]
    nodes: Vec<String>,

    /// Print JSON, the same as /status.json
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: Login,
}

impl Status {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (nodes, options) = self.login.nodes(&self.nodes)?;
        let mut remote = Remote::connect_any(&nodes, &options, TIMEOUT)?;
        let request = if self.json { "STATUSJSON" } else { "STATUS" };
        let text = fetch_status(&mut remote, request)?;
        print(format_args!("{}\n", text.trim_end()));
        let node = &remote.address;
        let (is_reached, critical) = if self.json {
            let status: replies::Status =
                serde_json::from_str(&text).map_err(|error| remote.unreadable(error))?;
            let critical = status.problems.into_iter().filter(|it| it.critical).map(|it| it.name);
            (status.majority.reached, Vec::from_iter(critical).join(", "))
        } else {
            let critical = text.lines().find_map(|line| line.strip_prefix(CRITICAL));
            let is_reached = text.lines().any(|line| line.starts_with(REACHED));
            (is_reached, critical.unwrap_or_default().to_owned())
        };
        if !is_reached {
            return Err(Failure::Remote(format!(
                "{node} reaches no majority, so it refuses requests"
            )));
        } else if !critical.is_empty() {
            let critical = escape_controls(critical);
            return Err(Failure::Remote(format!("{node} refuses requests: {critical}")));
        }
        Ok(())
    }
}
