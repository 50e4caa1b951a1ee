//! Stops a node gracefully.
//!
//! The *driver* is the code that owns the node and does all I/O for it. It begins a shutdown with
//! [`Node::handle_shutdown`], after a signal or because the node [wants to stop](Node::wants_to_stop). It then keeps
//! its event loop going while the node finishes its work, until [`Node::is_drained`].
//!
//! Terms that this file uses:
//!
//! - A *peer* is another member of the cluster.
//! - The *strong databases* are replicated with Raft. The *weaker databases* have no leader: each node sends its writes
//!   to each peer in a *stream*, and keeps them in the stream's *outbox* until the peer acknowledges them.
//! - The *log* is the node's write-ahead log on disk, which `group_commit` writes in batches. `strong.log()` is
//!   something else: the Raft log, and how far it is applied.
//! - A *checkpoint* is a copy of all data on disk, which replaces the older files. A *dump* is an RDB file like those
//!   of Redis.

use crate::Node;
use base::{
    probe::{Mutant, planted},
    time::{Millis, Now},
};
use clients::{connections::Input, wind_down::WindDown};
use driver::LinkId;
use strong::Unblock;

/// The time for draining, divided by this number, is the length of the wind-down: one second by default. That is enough
/// for a worker that starts a process for each job, and connects from there to record it.
const WIND_DOWN_SHARE: u64 = 5;

impl Node {
    /// Whether a client has sent SHUTDOWN, or this node was removed from the cluster. The driver then calls
    /// [`Node::handle_shutdown`].
    #[must_use]
    pub const fn wants_to_stop(&self) -> bool {
        self.stopping.stops
    }

    /// Starts a graceful shutdown. If some clients are workers, the node first [winds them down](clients::wind_down).
    /// Then it accepts no new requests, answers those in progress, and sends its connected peers what they lack. All
    /// this is called *draining*. The driver exits once [`Node::is_drained`] returns true.
    pub fn handle_shutdown(&mut self, now: Now) {
        let now = self.wall_clock.read(now);

        // The driver is acting on the wish to stop, so `wants_to_stop` need not report it again.
        self.stopping.stops = false;

        // A log that was truncated, or restored from an older copy, looks complete to its own node. So each node
        // remembers how far its peers have written their logs, and tells a peer that restarts, which can then notice
        // its loss. Those positions are written to this node's log only now and then. Write the newest ones now, so
        // that they survive the shutdown.
        let is_stopping = true;
        self.peers.logs.note(now, &mut self.group_commit, is_stopping);

        // Set the deadline for draining. `planted` is false except in tests that prove that the simulator finds this
        // bug.
        let drain = self.setup.timing.drain;
        let from = if planted(Mutant::DrainsTooLong) { now.mono + drain } else { now.mono };
        self.stopping.draining = Some(from + drain);

        // Raft normally delays writing a new commit index to disk, but the process may now exit before that delay ends.
        // `write_all` writes nothing itself: it turns the delay off, so that the next start finds the latest index.
        self.strong.replicator.disk.write_all();

        // Hand out no more jobs. If no client may have one, accept no more requests at once.
        let (links, span) = (self.client_links(), Millis(drain.0 / WIND_DOWN_SHARE));
        let table = &mut self.clients.table;
        match WindDown::begin(now.mono, span, &links, table, &self.strong) {
            Some((wind_down, pops)) => {
                self.stopping.wind_down = Some(wind_down);
                for link in pops {
                    self.strong.end_block(link, Unblock::Withdrawn, &self.tables);
                }
            }
            None => self.shut_clients(now),
        }
    }

    /// Whether the node accepts connections. It does until a shutdown has wound its clients down, because a worker may
    /// need a new connection to record its job. The driver then closes its listeners.
    #[must_use]
    pub const fn accepts_connections(&self) -> bool {
        !self.stopping.has_shut_clients()
    }

    /// Ends the wind-down of a shutdown, if the workers have had their time.
    pub(crate) fn maybe_end_wind_down(&mut self, now: Now) {
        if let Some(wind_down) = &mut self.stopping.wind_down
            && wind_down.poll_ended(now.mono, &self.clients.table)
        {
            self.shut_clients(now);
        }
    }

    /// Makes all connections accept no more requests. Clients still get replies to the requests that have started.
    fn shut_clients(&mut self, now: Now) {
        self.stopping.wind_down = None;
        for link in self.client_links() {
            self.run_client(now, link, Input::Shutdown);
        }
    }

    fn client_links(&self) -> Vec<LinkId> {
        self.clients.table.iter().map(|(link, _)| link).collect()
    }

    /// After [`Node::handle_shutdown`]: whether the driver may exit now.
    ///
    /// A node that writes dumps begins its last one when it has finished draining, so it only has to wait for that
    /// dump.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        match &self.dumps {
            Some(dumps) => dumps.has_stopped(),
            None => self.owes_nothing(),
        }
    }

    /// Whether a shutdown has finished draining, or has run out of time for it. Returns false if no shutdown has begun.
    pub(crate) fn owes_nothing(&self) -> bool {
        // `draining` is the deadline of the shutdown, and `overdue` says that it has passed.
        if !self.stopping.has_shut_clients() {
            return false;
        }
        if self.stopping.overdue {
            return true;
        }

        // Every client must have its replies.
        if self.clients.table.owes() {
            return false;
        }

        // Every connected peer must have acknowledged this node's writes to the weaker databases. A stream needs repair
        // if the peer may lack writes that are no longer in the outbox.
        for peer in self.peers.iter().filter(|peer| peer.links.dialed().is_some()) {
            let stream = peer.stream(&self.replica);
            if stream.outbox().len() > 0 || stream.repair().is_needed() {
                return false;
            }
        }

        // The log must be on disk.
        if !self.is_durable() {
            return false;
        }

        // A leader that is stopping transfers its leadership. `can_hand_over` is true while this node still leads and
        // another member could take over, so the shutdown waits for that. It also waits for the requests to the strong
        // databases that are in progress, which `busy` counts.
        !self.strong.log().can_hand_over() && self.strong.sessions.busy() == 0
    }

    /// Whether a checkpoint is queued or in progress, and is worth waiting for.
    ///
    /// The driver asks this during a shutdown. If the node's files are damaged, the driver does not exit while this is
    /// true, because the next start needs the checkpoint that replaces them.
    #[must_use]
    pub fn writes_checkpoint(&self) -> bool {
        // At some stages, a checkpoint can't go on until the log has written a batch. If it is at such a stage after
        // the shutdown's deadline has passed (`overdue`), the disk may never write that batch. The checkpoint then
        // counts as stuck, and this returns false so that the driver can exit.
        let is_stuck = self.stopping.overdue && self.checkpoint.depends_on_log();
        !self.checkpoint.is_idle() && !is_stuck
    }
}
