//! `quorate members`: shows the members of a cluster, and changes them with the command MEMBERS.

use std::collections::BTreeSet;

use base::members::{MemberAddress, parse_list};
use clap::{Args, Subcommand};
use client::{ConnectOptions, Remote, Retry, Target, replies::MemberList};
use tool::{
    Failure,
    output::{print, warn},
};

use super::{
    request::{ClusterFlags, call, call_json, with_json_error},
    wait::{POLL_INTERVAL, ProgressPrinter, SILENCE_MAX},
};

const EXAMPLES: &str = "\
Examples:
  quorate members list --at 9000                      show the members, and the progress of a change
  quorate 9003 --join localhost:9000                  add a node
  quorate members remove 2 --at db1:9000 --wait       remove member 2, and wait until it is gone
  quorate members set db1:9000,db2:9000,db3:9000      add and remove members, so that these remain
  quorate members replace 2 --with db4:9000 --dead    replace a dead one; then start db4 with --join

Any member can be asked, and every command may be repeated. Exit code 0: done or in progress. 1: the
node or a majority did not answer. 2: refused. The default --timeout is 10 seconds, and 5 to
connect.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_args(|arg| if arg.is_positional() { arg } else { arg.global(true) }))]
pub(crate) struct Members {
    /// Wait until no change is in progress
    #[arg(long)]
    wait: bool,

    #[command(flatten)]
    cluster: ClusterFlags<Change>,
}

#[derive(Debug, Subcommand)]
enum Change {
    /// Adds a node that is then started with --join; needed only with your own certificates
    Add {
        /// The address of the new node
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Removes a member, which transfers its data and stops
    Remove(LeavingMember),
    /// Adds a node that is then started with --join, and removes a member
    ///
    /// The member is removed once the new one has all data.
    Replace {
        #[command(flatten)]
        member: LeavingMember,
        /// The address of the new node
        #[arg(long, value_name = "HOST:PORT")]
        with: String,
    },
    /// Adds and removes members, so that exactly these remain
    ///
    /// Here --wait waits only for the removals. Those wait for any new nodes, so start these meanwhile.
    Set {
        /// The addresses of all wanted members
        #[arg(value_name = "HOST:PORT,...")]
        wanted: String,
        /// If this list is the same, don't wait, and only warn of a failure
        ///
        /// This is for a script that runs at every deployment, and must not block one that repairs the cluster.
        #[arg(long, value_name = "LIST")]
        previous: Option<String>,
    },
    /// Cancels the change that is in progress
    Stop,
    /// Continues without a majority that is permanently lost. Acknowledged writes may be lost
    Rescue {
        /// Ask one of these survivors
        #[arg(value_name = "HOST:PORT,...")]
        survivor: Option<String>,
        /// The members that will never come back; none if they run with empty disks
        #[arg(long, value_name = "ID,...")]
        dead: Vec<String>,
        /// Proceed, accepting the loss that is described without this flag
        #[arg(long)]
        accept_loss: bool,
    },
}

#[derive(Debug, Args)]
struct LeavingMember {
    /// The member's id in the list of members
    id: String,
    /// The member will never come back
    ///
    /// Writes to the weaker database eventual that only it has are lost.
    #[arg(long)]
    dead: bool,
}

impl Change {
    /// Whether the change was cancelled. The arguments are replies to MEMBERS JSON, from before the request and from
    /// when no change was in progress any more.
    fn was_cancelled(&self, before: &MemberList, after: &MemberList) -> bool {
        let mut members = after.members.iter();
        let is_missing = match self {
            Self::Add { address } => {
                let parse = |name: &str| MemberAddress::parse(&name.to_lowercase()).ok();
                !members.any(|member| parse(&member.address) == parse(address))
            }
            Self::Remove(leaving) | Self::Replace { member: leaving, .. } => {
                let id = leaving.id.trim_start_matches(['n', 'N']).parse().ok();
                members.any(|member| Some(member.id) == id)
            }
            Self::Set { .. } => !self.is_accepted(after),
            Self::Rescue { .. } | Self::Stop => false,
        };
        is_missing && after.epoch != before.epoch
    }

    /// Whether this is `set`, and the members that stay are the wanted ones.
    fn is_accepted(&self, list: &MemberList) -> bool {
        let Self::Set { wanted, .. } = self else { return false };
        let wanted = parse_list(wanted).unwrap_or_default();
        let staying = list.members.iter().filter(|member| stays(&member.state));
        BTreeSet::from_iter(staying.map(|member| member.address.clone()))
            == wanted.iter().map(ToString::to_string).collect()
    }

    /// Whether --wait ends although a change is in progress.
    fn leaves_the_rest(&self, list: &MemberList) -> bool {
        matches!(self, Self::Set { .. }) && list.members.iter().all(|member| stays(&member.state))
    }

    fn request(&self) -> Vec<String> {
        let list;
        let (words, flag) = match self {
            Self::Add { address } => (vec!["ADD", address], None),
            Self::Remove(LeavingMember { id, dead }) => {
                (vec!["REMOVE", id], dead.then_some("DEAD"))
            }
            Self::Replace { member: LeavingMember { id, dead }, with } => {
                (vec!["REPLACE", id, with], dead.then_some("DEAD"))
            }
            Self::Set { wanted, .. } => (vec!["SET", wanted], None),
            Self::Stop => (vec!["STOP"], None),
            Self::Rescue { dead, accept_loss, .. } => {
                list = if dead.is_empty() { "NONE".to_owned() } else { dead.join(",") };
                (vec!["RESCUE", &list], accept_loss.then_some("ACCEPT-LOSS"))
            }
        };
        ["MEMBERS"].into_iter().chain(words).chain(flag).map(str::to_owned).collect()
    }
}

impl Members {
    pub(crate) fn run(self) -> Result<(), Failure> {
        with_json_error(self.cluster.json, self.run_change())
    }

    fn run_change(&self) -> Result<(), Failure> {
        let Some(Change::Set { wanted, previous }) = self.cluster.action() else {
            return self.change_and_show(self.wait);
        };
        let parse =
            |list: &str| parse_list(list).map(BTreeSet::from_iter).map_err(Failure::refused);
        let previous =
            previous.as_deref().filter(|list| !list.is_empty()).map(parse).transpose()?;
        if previous != Some(parse(wanted)?) {
            return self.change_and_show(self.wait);
        }
        if let Err(failure) = with_json_error(self.cluster.json, self.change_and_show(false)) {
            warn(format_args!(
                "the list has not changed, and the cluster did not confirm it: {failure}"
            ));
        }
        Ok(())
    }

    fn change_and_show(&self, waits: bool) -> Result<(), Failure> {
        let survivor = match self.cluster.action() {
            Some(Change::Rescue { survivor, .. }) => survivor.as_ref(),
            _ => None,
        };
        // The node would refuse a bad address too, but a password in it would end up in the node's slow log.
        if let Some(Change::Add { address } | Change::Replace { with: address, .. }) =
            self.cluster.action()
        {
            MemberAddress::parse(address).map_err(Failure::refused)?;
        }
        let Remote { address: node, options, .. } = self.cluster.connect(survivor)?;
        // List the members first: the node may leave the cluster before it can be asked again.
        let before = waits.then(|| list(&node, &options)).transpose()?;
        if let Some(change) = self.cluster.action() {
            call(
                &node,
                &options,
                &change.request().iter().map(String::as_str).collect::<Vec<_>>(),
            )?;
        }
        let (node, others) = match before {
            Some(before) => self.wait_for_change(node, before, &options)?,
            None => (node, Vec::new()),
        };
        let request: &[&str] = if self.cluster.json { &["MEMBERS", "JSON"] } else { &["MEMBERS"] };
        let shown = others.iter().fold(call(&node, &options, request), |shown, other| {
            shown.or_else(|_| call(other, &options, request))
        });
        print(format_args!("{}\n", shown?.trim_end()));
        Ok(())
    }

    /// Waits for the membership change to complete. Returns a node that knows it is complete, and the members that this
    /// node lists. Switches to other members if `node` leaves or fails meanwhile. `last` is its reply to MEMBERS JSON
    /// from before the change.
    fn wait_for_change(
        &self,
        mut node: Target,
        mut last: MemberList,
        options: &ConnectOptions,
    ) -> Result<(Target, Vec<Target>), Failure> {
        let (before, mut retry) = (last.clone(), Retry::within(SILENCE_MAX, POLL_INTERVAL));
        let mut printer = ProgressPrinter::new(self.cluster.json);
        let (mut failures, mut epoch_min) = (0, last.epoch);
        let mut is_first = self.cluster.action().is_some_and(|it| !it.is_accepted(&before));
        loop {
            match list(&node, options) {
                Ok(next) if self.cluster.action().is_none() && lacks_majority(&next) => {
                    let why = format!("{node} reaches no majority that votes");
                    printer.print(format!("{why}\n"));
                    if retry.is_over() {
                        return Err(Failure::Remote(why));
                    }
                }
                Ok(next) if next.epoch >= epoch_min || retry.is_over() => {
                    epoch_min = next.epoch;
                    last = next;
                    retry.on_progress();
                    let is_done = self.cluster.action().is_some_and(|it| it.leaves_the_rest(&last));
                    let Some(change) = last.change.as_ref().filter(|_| !is_done) else {
                        if self.cluster.action().is_some_and(|it| it.was_cancelled(&before, &last))
                        {
                            return Err(Failure::refused("the change was cancelled meanwhile"));
                        }
                        return Ok((node, members_of(&last)?));
                    };
                    printer.print(format!("{}\n", change.text));
                }
                Err(failure) if retry.is_over() => return Err(failure),
                Ok(_) | Err(_) => {
                    // Another member may not know yet that the change has begun, so require a later epoch.
                    epoch_min += u64::from(is_first);
                    node = members_of(&last)?.into_iter().cycle().nth(failures).unwrap_or(node);
                    failures += 1;
                }
            }
            is_first = false;
            retry.pause();
        }
    }
}

/// Whether no change is in progress, and at most half of the members vote.
fn lacks_majority(list: &MemberList) -> bool {
    let voting = list.members.iter().filter(|member| member.votes).count();
    list.change.is_none() && voting * 2 <= list.members.len()
}

fn stays(state: &str) -> bool {
    matches!(state, "active" | "joining")
}

fn members_of(list: &MemberList) -> Result<Vec<Target>, Failure> {
    list.members.iter().map(|member| Target::parse(&member.address)).collect()
}

fn list(node: &Target, options: &ConnectOptions) -> Result<MemberList, Failure> {
    call_json(node, options, &["MEMBERS", "JSON"])
}
