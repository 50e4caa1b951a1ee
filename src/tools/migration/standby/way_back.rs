//! What lets the source of a planned switch follow its successor: a check before the switch, and the positions at
//! which it begins.
//!
//! Only the source's own nodes have its login to the successor. So `quorate promote` stores a question in the source's
//! following state, and the feeder there replaces it with the answer.

use client::{ConnectOptions, LeaderClient, Nodes, Remote, Retry, Target, Targets};
use data::store::strong::{Following, POSITION_SIZE_MAX};
use tool::{
    Failure,
    output::{escape_controls, warn},
};

use super::{POLL_INTERVAL, everything, find_node, open_source};
use crate::follow::{
    age,
    mirror::accounts::Accounts,
    plan,
    position::{Point, Position},
    source::Primary,
    status::{self, ShardStatus},
};

const WORKS: &str = "OK";

/// Fails unless the nodes of `source`, which is in this epoch, could follow the cluster at these addresses.
pub(super) fn ask(source: &Nodes, epoch: u64, successor: &[Target]) -> Result<(), Failure> {
    let (name, cluster) = (&source.addresses[0], &mut LeaderClient::new(source));
    let mut question = format!("{}{}", Following::ASKED, successor[0]);
    for address in successor[1..].iter().map(Target::to_string) {
        if question.len() + address.len() < POSITION_SIZE_MAX {
            question += &format!(",{address}");
        }
    }
    let reply = cluster.request(&["FOLLOW", "SET", &epoch.to_string(), "CHECK", &question])?;
    match reply.error().map(escape_controls) {
        Some(why) if why.starts_with("ERR unknown") => {
            warn(format_args!("{name} runs an earlier release, which can't check the way back"));
            return Ok(());
        }
        Some(why) => return Err(Failure::Remote(format!("{name} refuses the check: {why}"))),
        None => {}
    }
    let mut retry = Retry::within(source.patience, POLL_INTERVAL);
    let mut answer = question;
    while answer.starts_with(Following::ASKED) && retry.pause() {
        answer = status::fetch(cluster)?.swap_remove(0).check;
    }
    store(cluster, epoch, "")?;
    match answer.as_str() {
        WORKS => Ok(()),
        _ if answer.is_empty() || answer.starts_with(Following::ASKED) => Err(Failure::Remote(
            format!("the leader of {name} does not say whether it could follow {}", successor[0]),
        )),
        why => Err(Failure::Remote(format!(
            "the nodes of {name} could not follow {}: {}. Check their standby-config, and the network",
            successor[0],
            escape_controls(why)
        ))),
    }
}

/// The feeder's part. `own` is the state of the first shard of `cluster`, which has a question.
pub(super) fn answer(
    cluster: &mut LeaderClient<'_>,
    own: &ShardStatus,
    login: Result<ConnectOptions, Failure>,
) -> Result<(), Failure> {
    let addresses = own.check.trim_start_matches(Following::ASKED);
    let answer = match login.and_then(|login| try_to_follow(&Targets::parse(addresses)?, &login)) {
        Ok(()) => WORKS.to_owned(),
        Err(failure) => failure.to_string(),
    };
    store(cluster, own.epoch, &answer[..answer.floor_char_boundary(POSITION_SIZE_MAX)])
}

fn store(cluster: &mut LeaderClient<'_>, epoch: u64, value: &str) -> Result<(), Failure> {
    cluster.call(&["FOLLOW", "SET", &epoch.to_string(), "CHECK", value]).map(drop)
}

/// Sends the requests of a feeder that change nothing. Asking for the logs also makes the successor log its edits as
/// commands from now on, without which it could not serve them later.
fn try_to_follow(successor: &Targets, login: &ConnectOptions) -> Result<(), Failure> {
    let options = login.for_targets(successor)?;
    let (mut node, shards) = find_node(successor, &options)?;
    if shards.iter().all(|shard| shard.standby_source().is_none()) {
        return Err(Failure::Remote(format!("for them, {} is another cluster", node.address)));
    }
    Accounts::of_source(&mut node)?;
    let mut logs = Logs::open(&node.address, &options)?;
    for (position, (primary, _)) in logs.ends()?.iter().zip(&logs.0) {
        plan::check_position(primary, &options, position)?;
    }
    Ok(())
}

/// A connection to a member of each shard of a cluster.
pub(super) struct Logs(Vec<(Primary, Remote)>);

impl Logs {
    pub(super) fn open(node: &Target, options: &ConnectOptions) -> Result<Self, Failure> {
        let mut source = open_source(node, options)?;
        source.choose_stream(&[])?;
        if !source.uses_log() {
            return Err(Failure::Remote(format!("{node} does not serve its log")));
        }
        let connect = |primary: Primary| match age::connect(&primary, options) {
            Some(remote) => Ok((primary, remote)),
            None => Err(Failure::Remote(format!("{} does not answer", primary.address))),
        };
        let primaries = source.primaries()?.map_err(Failure::Remote)?;
        primaries.into_iter().map(connect).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the name of each log's stream and the position of its end, as words of FOLLOW START.
    pub(super) fn end_words(&mut self) -> Result<Vec<String>, Failure> {
        let pairs = self.ends()?.into_iter().zip(&self.0);
        Ok(pairs.flat_map(|(end, (primary, _))| [primary.stream(), end.to_string()]).collect())
    }

    fn ends(&mut self) -> Result<Vec<Position>, Failure> {
        let end = |(primary, remote): &mut (Primary, Remote)| {
            let log_id = primary.log_id.as_deref().unwrap_or_default();
            let Point { id, offset, stamp } = Point::end_of_log(remote, log_id)?;
            Ok(Position { stamp, ..Position::new(id, offset, everything().fingerprint()) })
        };
        tool::runtime::in_parallel(&mut self.0, end).into_iter().collect()
    }
}
