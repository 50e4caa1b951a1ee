//! Requests of clients. The connection parses and orders them; here they are carried out.

use crate::{
    LinkId, Node,
    admin::slow_log::{self, Asker},
    client::executor::Executor,
    conn::{Connection, Host, Note, Request},
    links::End,
};
use base::{limits::Limits, proto::Workspace, time::Now};
use data::command::{Command, Spec};

pub(crate) mod about_node;
pub(crate) mod accounts;
mod acl;
pub(crate) mod admission;
pub(crate) mod background;
mod default_user;
pub(crate) mod entrance;
mod eval;
pub(crate) mod exec;
pub(crate) mod executor;
pub(crate) mod fan_out;
pub(crate) mod flush;
pub(crate) mod inquiry;
pub(crate) mod list;
pub(crate) mod local;
pub(crate) mod locate;
mod operations;
pub(crate) mod pause;
pub(crate) mod scripts;
pub(crate) mod sleep;
pub(crate) mod state;
pub(crate) mod strangers;
mod strong;
pub(crate) mod wait;

/// An event on a client's connection.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum Input<'a> {
    Bytes(&'a [u8]),
    /// The client has sent its last byte.
    Eof,
    /// Its output has drained enough to go on with waiting requests.
    Resume,
    /// The node is stopping.
    Shutdown,
}

impl Input<'_> {
    fn give(
        self,
        to: &mut Connection,
        limits: &Limits,
        workspace: &mut Workspace,
        host: &mut impl Host,
    ) {
        match self {
            Self::Bytes(bytes) => to.handle_bytes(bytes, limits, workspace, host),
            Self::Eof => to.handle_eof(limits, workspace, host),
            Self::Resume => to.resume(limits, workspace, host),
            Self::Shutdown => to.shut(),
        }
    }
}

impl Node {
    /// These bytes are about to come. Has the processor load what the first request of each will need.
    pub fn prefetch_inputs<'b>(&self, inputs: impl Iterator<Item = (LinkId, &'b [u8])>) {
        let keys = inputs.filter_map(|(link, bytes)| match self.links.end(link)? {
            End::Client { connection, .. } => connection.first_key(bytes),
            End::Peer(_) => None,
        });
        self.replica.store.prefetch(keys, drop);
    }

    /// Whether a busy driver may leave a link unread for some turns. Others have short timers, which would take
    /// that for silence.
    #[must_use]
    pub fn can_wait(&self, link: LinkId) -> bool {
        matches!(self.links.end(link), Some(End::Client { connection, .. }) if connection.speaks_resp())
    }

    pub(crate) fn run_client(&mut self, now: Now, link: LinkId, input: Input<'_>) {
        if !self.lets_in(link, input) {
            return;
        }
        let clients = self.client_count();
        let Some(End::Client { connection, waits, wrote, asked, client_info, proof, .. }) =
            self.links.end_mut(link)
        else {
            return;
        };
        if let Input::Bytes(bytes) = input {
            client_info.heard = now.mono;
            self.stats.traffic.on_received(bytes.len());
        }
        let (before, undecided) = (connection.buffered(), connection.is_undecided());
        let mut executor = Executor {
            now,
            link,
            recovery: &self.recovery,
            strong: &mut self.strong,
            quorum: &mut self.quorum,
            fan_outs: &mut self.fan_outs,

            scripts: &mut self.scripts,
            rng: &mut self.rng,
            replica: &mut self.replica,
            peers: &mut self.peers,
            members: &self.members,
            stats: &mut self.stats,
            observer: &mut self.observer,
            capacity: &mut self.capacity,
            accounts: &mut self.accounts,
            proof: proof.as_ref(),
            asks_certificates: self.access.asks_certificates,
            client_info: **client_info,
            clients,
            blocked: self.waits.len(),
            checkpoint: &mut self.checkpoint,
            removal: &self.removal,
            formation: &self.formation,
            inquiries: &mut self.inquiries,
            wrote,
            asked,
            timed: None,
        };
        input.give(connection, &self.limits, &mut self.workspace, &mut executor);
        client_info.login = executor.client_info.login;
        if connection.is_held() && !std::mem::replace(waits, true) {
            self.held_clients.push(link);
        }
        let (after, stalls) = (connection.buffered(), connection.may_stall());
        self.buffered = self.buffered + after - before;
        if connection.is_finished() {
            self.close(now, link);
        } else if !connection.output().is_empty() {
            self.links.mark_dirty(link);
        }
        if self.buffered > self.limits.buffers_total && after > before {
            self.free_buffers(now);
        }
        if stalls {
            self.watch(now, link);
        }
        if !undecided {
            self.expect_pause(now, link);
        }
        self.inquire(now);
        self.feed_monitors(now);
    }

    /// Counts the requests of a client whose replies may leave now.
    pub(crate) fn note_ended(&mut self, now: Now, link: LinkId) {
        let Some(End::Client { connection, client_info, .. }) = self.links.end_mut(link) else {
            return;
        };
        let before = connection.buffered();
        connection.take_ended(|note, words, name| {
            let asker = || Asker { address: client_info.addresses.from, name: name.into() };
            if let Some(db) = note.timed {
                self.stats.load.on_ended(now.mono, (note.since, db), note.times);
            }
            self.observer.end(now, note, words, asker);
        });
        self.buffered = self.buffered + connection.buffered() - before;
    }

    /// Refuses a client because the node has too many, or is stopping.
    pub(crate) fn turn_away(&mut self, link: LinkId) {
        self.reject(link, "ERR max number of clients reached");
    }

    /// Refuses a client with an error.
    pub(crate) fn reject(&mut self, link: LinkId, error: &str) {
        let Some(End::Client { connection, fresh, client_info, .. }) = self.links.end_mut(link)
        else {
            return;
        };
        (*fresh, client_info.is_let_in) = (false, true);
        let before = connection.buffered();
        connection.reject(error);
        self.buffered = self.buffered + connection.buffered() - before;
        self.stats.turned_away += 1;
        self.links.mark_dirty(link);
    }

    /// Open links, without those that are known to lead to members, or to pages.
    pub(crate) fn client_count(&self) -> usize {
        let dialed = self.peers.iter().filter(|peer| peer.link().is_some()).count();
        self.links.len() - self.accepted.len() - dialed - self.strangers.for_pages.len()
    }
}
