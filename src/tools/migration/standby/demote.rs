//! `quorate demote`: makes a cluster the standby of another one, whatever it was before.

use client::{ConnectOptions, LeaderClient, Retry, Targets};
use serde_json::json;
use tool::{
    Failure,
    output::{escape_controls, keys, print},
};

use super::{
    POLL_INTERVAL, age, await_feeder, count_keys, find_node, group, has_settled, is_same_cluster,
    login_check, next_epoch, not_fed, with_members,
};
use crate::follow::{
    mirror::addresses,
    status::{self, ShardStatus},
};

/// The options of `quorate demote`. Each field has the meaning of the flag or argument of that name.
pub struct Demote {
    pub nodes: Targets,
    pub standby_of: Targets,
    pub yes: bool,
    pub json: bool,
    pub login: ConnectOptions,
    pub source_login: ConnectOptions,
}

impl Demote {
    pub fn run(&self) -> Result<(), Failure> {
        let Self { nodes, standby_of, .. } = self;
        let own = with_members(nodes, &self.login.for_targets(nodes)?)?;
        let cluster = &mut LeaderClient::new(&own);
        let shards = status::fetch(cluster)?;
        self.check(cluster, &shards[0]).map_err(|failure| failure.and("nothing was changed"))?;
        if !self.is_copying(&shards) {
            let (source, epoch) = (addresses::describe(&**standby_of), next_epoch(&shards));
            cluster.call(&["FOLLOW", "START", &source, &epoch.to_string()])?;
        }
        if !self.json {
            print(format_args!("fenced      {nodes} refuses writes, and copies {standby_of}\n"));
        }
        await_feeder(cluster, has_settled)?;
        // The age is known once the users have followed too.
        let mut retry = Retry::within(own.patience, POLL_INTERVAL);
        while age(cluster)?.is_none() {
            if !retry.pause() {
                return Err(not_fed(cluster));
            }
        }
        if self.json {
            let report = json!({ "demoted": nodes.to_string(), "source": standby_of.to_string() });
            print(format_args!("{report}\n"));
        } else {
            print(format_args!("demoted     {nodes} is a standby with a complete copy\n"));
        }
        Ok(())
    }

    /// Whether an earlier run has begun the copy. A new epoch would discard what has arrived.
    fn is_copying(&self, shards: &[ShardStatus]) -> bool {
        shards.iter().all(|shard| {
            let stored = shard.standby_source().and_then(|it| Targets::parse(it).ok());
            shard.epoch > 1
                && shard.epoch == shards[0].epoch
                && shard.positions.is_empty()
                && !shard.hands_over()
                && stored.is_some_and(|stored| stored.starts_with(&self.standby_of))
        })
    }

    fn check(&self, cluster: &mut LeaderClient<'_>, own: &ShardStatus) -> Result<(), Failure> {
        let Self { nodes, standby_of, .. } = self;
        let options = self.source_login.for_targets(standby_of)?;
        let (mut node, shards) = find_node(standby_of, &options)?;
        if shards.iter().any(|shard| shard.standby_source().is_some()) {
            return Err(Failure::Refused(format!("{standby_of} is a standby; promote it first")));
        }
        if is_same_cluster(&cluster.call(&["INFO", "server"])?, &mut node)? {
            return Err(Failure::Refused(format!("{nodes} and {standby_of} are the same cluster")));
        }
        let mut names = addresses::members(&mut node)?;
        names.extend(standby_of.iter().cloned());
        let former = Targets::parse(own.former_source.as_deref().unwrap_or_default());
        let is_former = former.is_ok_and(|it| it.iter().any(|it| names.contains(it)));
        let is_newer = match own.group.clone().zip(group::view(&shards)) {
            Some((mut view, theirs)) if view.is_with(&theirs) => {
                view.learn(&theirs);
                own.source.is_none() && view.successor().is_none()
            }
            Some((view, theirs)) if view.was_left_by(&theirs) => false,
            _ => own.awaits_demotion() && is_former,
        };
        if is_newer {
            return Err(Failure::Refused(format!(
                "{nodes} was promoted, and has newer writes than {standby_of}; swap the addresses. To give up the \
                 writes since the promotion instead, first run `quorate promote {nodes} --detach`, and then \
                 `quorate promote {standby_of} --detach`"
            )));
        } else if let Some(successor) =
            shards.iter().find(|it| it.is_fenced()).and_then(|it| it.source.as_ref())
        {
            return Err(Failure::Refused(format!(
                "{standby_of} is fenced, because {} was promoted in its place; that is the cluster to follow",
                escape_controls(successor)
            )));
        }
        let count = if self.yes { 0 } else { count_keys(cluster)? };
        if count > 0 {
            let source = with_members(&node.address.into(), &options)?;
            let (count, new) = (keys(count), keys(count_keys(&mut LeaderClient::new(&source))?));
            let promoted = if shards[0].awaits_demotion() {
                format!("{standby_of} was promoted. ")
            } else {
                String::new()
            };
            return Err(Failure::Refused(format!(
                "{promoted}{nodes} has {count}. They and its users would be replaced by the {new} and the users of \
                 {standby_of}. If it may have writes that you need, take a backup first. Add --yes to go on"
            )));
        }
        // The feeder of a standby is busy with its source.
        if own.standby_source().is_none() {
            login_check::ask(cluster.nodes, own.epoch, standby_of)?;
        }
        Ok(())
    }
}
