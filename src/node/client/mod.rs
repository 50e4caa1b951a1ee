//! Requests of clients. The connection parses and orders them; here they are carried out.

use std::collections::VecDeque;

use crate::{
    LinkId, Node,
    admin::slow_log::{self, Asker},
    client::executor::Executor,
    client::state::Client,
    conn::{Connection, Host, Note, Request},
    links::Table,
};
use base::{
    limits::{Limits, Timing},
    members::Members,
    proto::Workspace,
    time::Now,
};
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
mod opening;
mod operations;
pub(crate) mod output;
pub(crate) mod pause;
pub(crate) mod scripts;
pub(crate) mod sleep;
pub(crate) mod state;
pub(crate) mod strangers;
mod strong;
pub(crate) mod wait;

/// The connections of clients, and their requests that are under way outside the databases.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Clients {
    pub(crate) table: Table<Client>,
    pub(crate) accounts: accounts::Accounts,
    pub(crate) strangers: strangers::Strangers,
    pub(crate) scripts: scripts::Scripts,
    pub(crate) fan_outs: fan_out::FanOuts,
    /// What clients asked about the node in this turn.
    pub(crate) inquiries: Vec<inquiry::Inquiry>,
    pub(crate) waits: wait::Waits,
    pub(crate) locates: locate::Locates,
    pub(crate) background: background::Background,
    pub(crate) sleeps: sleep::Sleeps,
    /// Clients that may be a person or a program, in the order in which to look at them.
    pub(crate) undecided: VecDeque<pause::Look>,
    /// Clients that were answered since their finished requests were last counted.
    pub(crate) answered: Vec<LinkId>,
    /// Clients that don't read their replies.
    pub(crate) slow_readers: Vec<output::Watch>,
    /// Clients whose replies wait for the disk.
    pub(crate) held: Vec<LinkId>,
    /// Clients that have read enough of their replies for their next requests.
    pub(crate) resumable: VecDeque<LinkId>,
    /// Bytes in the buffers of all clients.
    pub(crate) buffered: usize,
    pub(crate) overfull: Vec<output::Overfull>,
    pub(crate) workspace: Workspace,
}

impl Clients {
    pub(crate) fn new(members: &Members, limits: &Limits, timing: &Timing) -> Self {
        Self {
            table: Table::default(),
            accounts: accounts::Accounts::new(admission::Admission::new(
                members.len() > 1,
                timing.request,
            )),
            strangers: Default::default(),
            scripts: scripts::Scripts::new(limits.scripts_max),
            fan_outs: Default::default(),
            inquiries: Vec::new(),
            waits: Default::default(),
            locates: Default::default(),
            background: Default::default(),
            sleeps: Default::default(),
            undecided: VecDeque::new(),
            answered: Vec::new(),
            slow_readers: Vec::new(),
            held: Vec::new(),
            resumable: VecDeque::new(),
            buffered: 0,
            overfull: Vec::new(),
            workspace: Workspace::default(),
        }
    }
}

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
        let keys = inputs
            .filter_map(|(link, bytes)| self.clients.table.get(link)?.connection.first_key(bytes));
        self.replica.store.prefetch(keys, drop);
    }

    /// Whether a busy driver may leave a link unread for some turns. Others have short timers, which would take
    /// that for silence.
    #[must_use]
    pub fn can_wait(&self, link: LinkId) -> bool {
        self.clients.table.get(link).is_some_and(|client| client.connection.speaks_resp())
    }

    pub(crate) fn run_client(&mut self, now: Now, link: LinkId, input: Input<'_>) {
        if !self.lets_in(link, input) {
            return;
        }
        let clients = self.client_count();
        let Some(Client { connection, waits, wrote, asked, client_info, proof, .. }) =
            self.clients.table.get_mut(link)
        else {
            return;
        };
        if let Input::Bytes(bytes) = input {
            client_info.heard = now.mono;
            self.admin.stats.traffic.on_received(bytes.len());
        }
        let (before, undecided) = (connection.buffered(), connection.is_undecided());
        let mut executor = Executor {
            now,
            link,
            recovery: &self.voting.recovery,
            strong: &mut self.strong,
            quorum: &mut self.quorum,
            fan_outs: &mut self.clients.fan_outs,

            scripts: &mut self.clients.scripts,
            rng: &mut self.rng,
            replica: &mut self.replica,
            peers: &mut self.peers,
            members: &self.members,
            stats: &mut self.admin.stats,
            observer: &mut self.admin.observer,
            capacity: &mut self.capacity,
            accounts: &mut self.clients.accounts,
            proof: proof.as_ref(),
            asks_certificates: self.setup.access.asks_certificates,
            client_info: *client_info,
            clients,
            blocked: self.clients.waits.len(),
            checkpoint: &mut self.checkpoint,
            removal: &self.removal,
            formation: &self.voting.formation,
            inquiries: &mut self.clients.inquiries,
            wrote,
            asked,
            timed: None,
        };
        input.give(connection, &self.setup.limits, &mut self.clients.workspace, &mut executor);
        client_info.login = executor.client_info.login;
        if connection.is_held() && !std::mem::replace(waits, true) {
            self.clients.held.push(link);
        }
        let (after, stalls) = (connection.buffered(), connection.may_stall());
        self.clients.buffered = self.clients.buffered + after - before;
        if connection.is_finished() {
            self.close_client(link);
        } else if !connection.output().is_empty() {
            self.clients.table.mark_dirty(link);
        }
        if self.clients.buffered > self.setup.limits.buffers_total && after > before {
            self.free_buffers();
        }
        if stalls {
            self.watch(now, link);
        }
        if !undecided {
            self.expect_pause(now, link);
        }
        self.inquire(now);
        self.feed_monitors();
    }

    /// Counts the requests of a client whose replies may leave now.
    pub(crate) fn note_ended(&mut self, now: Now, link: LinkId) {
        let Some(Client { connection, client_info, .. }) = self.clients.table.get_mut(link) else {
            return;
        };
        let before = connection.buffered();
        connection.take_ended(|note, words, name| {
            let asker = || Asker { address: client_info.addresses.from, name: name.into() };
            if let Some(db) = note.timed {
                self.admin.stats.load.on_ended(now.mono, (note.since, db), note.times);
            }
            self.admin.observer.end(now, note, words, asker);
        });
        self.clients.buffered = self.clients.buffered + connection.buffered() - before;
    }

    /// Refuses a client because the node has too many, or is stopping.
    pub(crate) fn turn_away(&mut self, link: LinkId) {
        self.reject(link, "ERR max number of clients reached");
    }

    /// Refuses a client with an error.
    pub(crate) fn reject(&mut self, link: LinkId, error: &str) {
        let Some(Client { connection, fresh, client_info, .. }) = self.clients.table.get_mut(link)
        else {
            return;
        };
        (*fresh, client_info.is_let_in) = (false, true);
        let before = connection.buffered();
        connection.reject(error);
        self.clients.buffered = self.clients.buffered + connection.buffered() - before;
        self.admin.stats.turned_away += 1;
        self.clients.table.mark_dirty(link);
    }

    /// Open connections, without those to the port for HTTP.
    pub(crate) fn client_count(&self) -> usize {
        self.clients.table.len() - self.clients.strangers.for_pages.len()
    }
}
