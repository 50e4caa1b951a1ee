//! `quorate shards`: shows the shards of a cluster, and changes them with the command SHARDS.

mod cross_slot;
mod list;
mod watch;

use std::time::Duration;

use base::members::MemberAddress;
use clap::{Args, Subcommand};

use super::request::{ClusterFlags, choose_node, with_json_error};
use crate::cli::{
    client::Target,
    failure::Failure,
    output::{say, warn},
};
pub(crate) use list::nodes;
pub(crate) use watch::Watch;

/// How long the node of a new shard may take to accept a connection, before a warning is printed.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

const CROSSES: &str = "requests have needed keys of several slots, and would fail with a second shard; give the keys \
    of each the same tag in braces, or add the shard regardless with --yes";

const EXAMPLES: &str = "\
Examples:
  quorate shards localhost:9000                       show the shards, and how far their moves are
  quorate shards cross-slot                           show the requests that a second shard would refuse
  quorate shards add db4:9000 --at db1:9000 --wait    make the empty cluster of db4 a shard
  quorate shards remove 1 --at db1:9000 --wait        move all keys off shard 1, and remove it
  quorate shards recover 1                            let shard 1 go on with the older data that it has
  quorate shards stop                                 halt the moves
  quorate shards balance --rate 20mb                  go on; each shard sends at most 20 MiB a second

Any node can be asked, and every command may be repeated. Exit code 0: done or under way. 1: the node or
shard 0 did not answer. 2: refused. The default --timeout is 10 seconds, and 5 to connect.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_args(|arg| if arg.is_positional() { arg } else { arg.global(true) }))]
pub(crate) struct Shards {
    /// Wait until all slots have moved, and print the progress
    #[arg(long)]
    wait: bool,

    #[command(flatten)]
    cluster: ClusterFlags,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Makes a new, empty cluster with the same secret a shard, and moves its share of the slots there
    Add {
        /// One of its nodes, as the nodes of this cluster reach it
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Proceed although applications have sent requests that need several slots, which will fail
        #[arg(long)]
        yes: bool,
    },
    /// Shows the requests that have needed keys of several slots, and would fail with a second shard
    CrossSlot,
    /// Lets a shard that was rolled back to older data continue without what it has lost, as the list of shards
    /// explains
    Recover {
        /// The shard's number in the list of shards
        id: u16,
    },
    /// Moves all slots of a shard to the others, and then removes it
    Remove {
        /// The shard's number in the list of shards
        id: u16,
        /// Proceed although its keys exceed the max-memory of the other shards, which must then evict
        #[arg(long)]
        yes: bool,
    },
    /// Halts the moves. Each slot is served where it is
    Stop,
    /// Lets slots move until each shard has its share
    Balance {
        /// Let each shard send at most this much per second, like 20mb; 0 is no limit [default: as before]
        #[arg(long, value_name = "SIZE", value_parser = rate)]
        rate: Option<u64>,
    },
}

impl Shards {
    pub(crate) fn run(self) -> Result<(), Failure> {
        with_json_error(self.cluster.json, self.change_and_show())
    }

    fn change_and_show(&self) -> Result<(), Failure> {
        // The node would refuse a bad address too, but a password in it would end up in the node's slow log.
        if let Some(Action::Add { address, .. }) = &self.action {
            MemberAddress::parse(address).map_err(Failure::refused)?;
        }
        let (node, access, _) = choose_node(self.cluster.nodes(), &self.cluster.login)?;
        let mut watch = Watch::begin(node, access)?;
        match &self.action {
            Some(Action::Add { address, yes }) => {
                self.check_requests(&watch, *yes)?;
                add(&mut watch, address, *yes)?;
            }
            Some(Action::CrossSlot) => {
                let counted = watch.cross_slot()?;
                let shown = if self.cluster.json {
                    format!("{}\n", counted.json())
                } else {
                    counted.text()
                };
                say(format_args!("{shown}"));
                return Ok(());
            }
            Some(Action::Remove { id, yes }) => match list::lack_of_room(&watch.list, *id) {
                Some(why) if !yes => return Err(Failure::Refused(why)),
                Some(_) | None => watch.remove(*id)?,
            },
            Some(Action::Recover { id }) => watch.recover(*id)?,
            Some(Action::Stop) => watch.stop()?,
            Some(Action::Balance { rate }) => watch.balance(*rate)?,
            None => {}
        }
        if self.wait && !matches!(self.action, Some(Action::Stop)) {
            watch.finish(self.cluster.json)?;
        }
        say(format_args!("{}\n", watch.shown(self.cluster.json)?.trim_end()));
        Ok(())
    }

    /// Prints the requests that a second shard would refuse, and fails if there are any, unless `yes` is set. The nodes
    /// check this too, but can't show the keys from all members.
    fn check_requests(&self, watch: &Watch, yes: bool) -> Result<(), Failure> {
        if !list::has_one_shard(&watch.list) {
            return Ok(());
        }
        let counted = watch.cross_slot()?;
        if !self.cluster.json {
            say(format_args!("{}", counted.text()));
        }
        (yes || counted.count == 0).then_some(()).ok_or_else(|| Failure::refused(CROSSES))
    }
}

/// Adds a shard. Warns first if its node is unreachable, because the nodes would wait several seconds for it. That is
/// not an error: they may reach a node that this machine can't.
fn add(watch: &mut Watch, address: &str, yes: bool) -> Result<(), Failure> {
    let new = Target::parse(address)?;
    if let Err(error) = new.dial(DIAL_TIMEOUT) {
        warn(format_args!("{}", new.unreachable(&error)));
    }
    watch.add(address, yes)
}

fn rate(text: &str) -> Result<u64, &'static str> {
    let bytes = data::command::parameters::bytes(text.as_bytes());
    bytes.and_then(|bytes| u64::try_from(bytes).ok()).ok_or("expected a size, like 500kb or 20mb")
}
