//! Users: in the end all nodes know the same ones, and each as somebody has set it. And a node that starts
//! serves database 0 only when it has the users that all others had.

use std::collections::BTreeMap;

use base::record::{Db, Version};
use node::Node;

use super::{World, queues::USER_PREFIX};
use crate::{
    case::Op,
    history::Outcome,
    oracle::{Failure, Kind},
};

/// What the node that started last must know before it serves.
#[derive(Debug)]
pub(super) struct UsersAtStart {
    node: usize,
    since_us: u64,
    /// By user: the oldest version that another node had.
    versions: BTreeMap<Vec<u8>, Version>,
    /// With users on its own disk it waits for those of the others only for some time.
    until_us: u64,
    /// It had them all after its last turn.
    has_all: bool,
    /// When it last gave one up, as it does with what a removed node has written (M11).
    dropped_us: Option<u64>,
}

impl UsersAtStart {
    fn missing(&self, node: &Node) -> Option<&[u8]> {
        let mut versions = self.versions.iter();
        versions.find(|(user, had)| version_of(node, user) < **had).map(|(user, _)| &user[..])
    }
}

fn version_of(node: &Node, user: &[u8]) -> Version {
    node.store().get(Db::USERS, user).map_or(Version::NONE, |record| record.version)
}

impl World<'_> {
    /// A node has started. It may have lost users, so nothing is expected of earlier starts any more.
    pub(super) fn note_users_at_start(&mut self, id: usize) {
        let others = (0..self.hosts.len()).filter(|other| *other != id);
        let others =
            others.filter(|other| self.roster.is_member(*other) || self.node(*other).is_some());
        let others: Option<Vec<&Node>> = others.map(|other| self.node(other)).collect();
        self.users_at_start = others.zip(self.node(id)).map(|(others, node)| {
            let names = self.history.iter().filter_map(|entry| match &entry.op {
                Op::SetUser { user, .. } => Some(user.as_bytes()),
                _ => None,
            });
            let oldest = |user| others.iter().map(|other| version_of(other, user)).min();
            let versions = names.filter_map(|user| Some((user.to_vec(), oldest(user)?))).collect();
            let is_empty = node.claims().new_directory_id().is_some();
            let patience_us = self.case.config.timing.request.0 * 500;
            let until_us = if is_empty { u64::MAX } else { self.net.now_us + patience_us };
            let (since_us, has_all, dropped_us) = (self.net.now_us, false, None);
            UsersAtStart { node: id, since_us, versions, until_us, has_all, dropped_us }
        });
    }

    /// After a turn.
    pub(super) fn follow_users(&mut self, id: usize) {
        let start = self.users_at_start.as_mut().filter(|start| start.node == id);
        let (Some(start), Some(node)) = (start, &self.hosts[id].node) else { return };
        let has_all = start.missing(node).is_none();
        if std::mem::replace(&mut start.has_all, has_all) && !has_all {
            start.dropped_us = Some(self.net.now_us);
        }
    }

    /// A client has got the reply to this entry of the history.
    pub(super) fn check_users_known(&mut self, index: usize) {
        let (Some(start), entry) = (&self.users_at_start, &self.history[index]) else { return };
        let is_served =
            matches!(entry.outcome, Outcome::Done | Outcome::Missing | Outcome::Value(_));
        let is_strong = entry.db == 0 && matches!(entry.op, Op::Get { .. } | Op::Set { .. });
        let is_due = entry.node == start.node && entry.start_us >= start.since_us;
        if !is_served || !is_strong || !is_due || self.net.now_us > start.until_us {
            return;
        }
        // The request may have been let in, and its reply sent, while the node still had them.
        if start.dropped_us.is_some_and(|dropped_us| entry.start_us <= dropped_us) {
            return;
        }
        if let Some(user) = self.node(start.node).and_then(|node| start.missing(node)) {
            let (id, user) = (start.node, String::from_utf8_lossy(user));
            let detail = format!(
                "n{id} serves without the change of {user} that all others had when it started"
            );
            self.note_claim(Err(Failure::new(Kind::Safety, "users", &detail)));
        }
    }

    /// Whether the nodes that are up hold clients to the same rules.
    pub(super) fn agrees_on_users(&self) -> bool {
        let mut users = self.members().map(|(_, node)| node.users());
        let first = users.next();
        users.all(|users| Some(users) == first)
    }

    /// What is wrong with the users that nodes know, if anything.
    pub(super) fn wrong_users(&self, settled: bool) -> Option<Failure> {
        if settled && !self.agrees_on_users() {
            let known = self.users().map(|(id, known)| format!("n{id} knows {known:?}"));
            let detail = known.collect::<Vec<_>>().join("; ");
            return Some(Failure::new(Kind::Liveness, "users", &detail));
        }
        let set = |line: &str| {
            self.history.iter().any(|entry| match &entry.op {
                Op::SetUser { user, keys } if entry.outcome != Outcome::Refused => {
                    line.starts_with(&format!("user {user} "))
                        && line.contains(&format!("~{keys} "))
                }
                _ => false,
            })
        };
        for (id, known) in self.users() {
            let consumer = format!("user {USER_PREFIX}");
            let is_other =
                |line: &str| line.starts_with("user default ") || line.starts_with(&consumer);
            let strange = known.iter().find(|line| !is_other(line) && !set(line));
            if let Some(line) = strange {
                let detail = format!("n{id} has '{line}', which nobody has set");
                return Some(Failure::new(Kind::Safety, "users", &detail));
            }
        }
        None
    }

    fn users(&self) -> impl Iterator<Item = (usize, Vec<String>)> {
        let hosts = self.hosts.iter().enumerate();
        hosts.filter_map(|(id, host)| {
            let users = host.node.as_ref()?.users();
            Some((
                id,
                users.iter().map(|line| String::from_utf8_lossy(line).into_owned()).collect(),
            ))
        })
    }
}
