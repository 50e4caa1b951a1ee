//! `quorate failover`: transfers the leadership to another member with the command FAILOVER.

use clap::Args;
use client::{Remote, replies::MemberList};
use serde_json::json;
use tool::{Failure, output::print};

use super::request::{call, call_json, choose_node, with_json_error};
use crate::cli::login::CommonFlags;

const EXAMPLES: &str = "\
Examples:
  quorate failover localhost:9000            make another member the leader
  quorate failover db1:9000 --to db2:9000    make db2 the leader
  quorate failover db1:9000 --to 2           the same by its id in quorate members

Any member can be asked. With several shards, the leader of that member's shard changes. No write is
lost, and without --force no request fails.

Exit code 0: the new leader serves. 1: the node or a majority did not answer, or no member took over
within 5 seconds. 2: refused. The default --timeout is 10 seconds, and 5 to connect.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Failover {
    /// Ask one of these nodes [default: localhost:9000]
    #[arg(value_name = "HOST:PORT,...")]
    nodes: Option<String>,

    /// Make this member the leader [default: the best follower]
    ///
    /// The best follower is the healthy voter with the highest leader-priority, and among those the longest log.
    /// Nothing changes if the member already leads. A number is an id, or else a port of localhost.
    #[arg(long, value_name = "ID|HOST:PORT")]
    to: Option<String>,

    /// Replace a leader that is too busy; ask another member
    ///
    /// The request that keeps the leader busy may fail.
    #[arg(long, requires = "to")]
    force: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl Failover {
    pub(crate) fn run(self) -> Result<(), Failure> {
        with_json_error(self.common.json, self.move_and_show())
    }

    fn move_and_show(&self) -> Result<(), Failure> {
        let Remote { address: node, options, .. } =
            choose_node(self.nodes.as_slice(), &self.common.login)?;
        let list = || call_json::<MemberList>(&node, &options, &["MEMBERS", "JSON"]);
        let before = list()?;
        let mut request = vec!["FAILOVER"];
        if let Some(to) = &self.to {
            let listed = to.parse::<u64>().ok().and_then(|id| before.address_of(id));
            // A number that is no id may be the port of a member on localhost.
            let mut addresses = before.members.iter().map(|member| member.address.as_str());
            let listed = listed.or_else(|| addresses.find(|it| *it == format!("localhost:{to}")));
            let (host, port) = listed.unwrap_or(to).rsplit_once(':').ok_or_else(|| {
                Failure::refused(
                    "--to needs the id or the HOST:PORT of a member; see quorate members",
                )
            })?;
            request.extend(["TO", host, port]);
        }
        if self.force {
            request.extend(["TIMEOUT", "5000", "FORCE"]);
        }
        call(&node, &options, &request)?;
        let after = list()?;
        let (from, to) = (before.leader(), after.leader());
        let line = match (from, to) {
            _ if self.common.json => json!({ "previous": from, "leader": to }).to_string(),
            (Some(from), Some(to)) if from != to => format!("{to} leads in place of {from}"),
            (_, Some(to)) => format!("{to} leads"),
            (_, None) => "leadership was transferred, and another election has begun".to_owned(),
        };
        print(format_args!("{line}\n"));
        Ok(())
    }
}
