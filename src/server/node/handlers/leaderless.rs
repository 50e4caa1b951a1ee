//! Passes operations on the weaker databases to where they run, and their answers back. This module owns no state.

use crate::{Node, commands};
use base::{
    record::{Db, NodeId},
    shards::ShardState,
    time::Now,
};
use clients::{
    connections::state::Caller,
    refusal::Refusal,
    waiting::{background::Slice, fan_out::Waiting},
};
use data::command::op::{Answer, Op};
use driver::LinkId;
use leaderless::{GarbageCollector, Quorum, Replica};
use log::GroupCommit;
use net::Links;
use peers::{Service, relays::Relay, reply_to::ReplyTo};
use shards::levels::{KeyspaceRequest, Levels, LevelsContext};

/// Calls of the crate `leaderless` that depend on the links, or may send frames.
impl Node {
    #[inline]
    pub(crate) fn with_leaderless<T>(
        &mut self,
        call: impl FnOnce(
            &mut Replica,
            &mut GroupCommit,
            &mut Quorum<ReplyTo>,
            &mut GarbageCollector,
            &mut Links,
        ) -> T,
    ) -> T {
        self.replica.set_connectivity(self.peers.connectivity(self.cluster.votes()));
        let result = call(
            &mut self.replica,
            &mut self.group_commit,
            &mut self.quorum,
            &mut self.gc,
            &mut self.links,
        );
        self.peers.take_outputs(&mut self.replica, &mut self.links);
        result
    }

    #[inline]
    pub(crate) fn with_quorum<T>(
        &mut self,
        call: impl FnOnce(&mut Quorum<ReplyTo>, &mut Replica, &mut GroupCommit) -> T,
    ) -> T {
        self.with_leaderless(|replica, log, quorum, _, _| call(quorum, replica, log))
    }

    #[inline]
    pub(crate) fn with_replica<T>(
        &mut self,
        call: impl FnOnce(&mut Replica, &mut GroupCommit) -> T,
    ) -> T {
        self.with_leaderless(|replica, log, _, _, _| call(replica, log))
    }
}

/// Operations and their answers.
impl Node {
    /// Whether operations must first ask which shard serves their key.
    #[inline]
    pub(crate) fn has_shards(&self) -> bool {
        self.levels.as_ref().is_some_and(|levels| levels.is_on())
    }

    /// Whether this node's shard serves the key, and no earlier operation of the client is pending on another shard.
    #[inline]
    pub(crate) fn serves_key(&self, client: LinkId, key: &[u8]) -> bool {
        self.levels.as_ref().is_none_or(|levels| !levels.is_on() || levels.is_here(client, key))
    }

    /// Submits a client's operation to the shard, majority or replica that runs it.
    pub(crate) fn submit_operation(
        &mut self,
        now: Now,
        client: LinkId,
        origin: ReplyTo,
        db: Db,
        op: &Op<'_>,
    ) {
        if let Some(levels) = self.levels.as_deref_mut().filter(|levels| levels.is_on())
            && (db == Db::EVENTUAL || !levels.is_here(client, op.key))
        {
            levels.submit(now.mono, (client, origin), db, op);
        } else if db == Db::QUORUM {
            self.with_quorum(|quorum, replica, log| quorum.submit(now, replica, log, origin, op));
        } else if self.peers.service == Service::Relayed {
            self.peers.relays.submit(now.mono, origin, op);
        } else {
            self.run_on_replica(now, origin, db, op);
        }
    }

    /// Starts the next operations of a background job.
    pub(crate) fn submit_slice(
        &mut self,
        now: Now,
        Slice { client, db, reads_replica, ops }: Slice,
    ) {
        for (origin, op) in ops {
            if reads_replica && !self.has_shards() {
                self.run_on_replica(now, origin, db, &op.op());
            } else {
                self.submit_operation(now, client, origin, db, &op.op());
            }
        }
    }

    /// Runs an operation on this node's replica alone, and answers it when what it shows is durable.
    fn run_on_replica(&mut self, now: Now, origin: ReplyTo, db: Db, op: &Op<'_>) {
        let answer = self.replica.perform(now, &mut self.group_commit, db, op);
        match self.group_commit.wait_for_key(db, op.key) {
            Some(batch) => self.clients.unsynced.push_back((batch, origin, answer)),
            None => self.deliver_answer(now, origin, answer),
        }
    }

    /// Delivers the answers that have waited for a batch of the log which is now durable.
    pub(crate) fn deliver_durable_answers(&mut self, now: Now) {
        while let Some((_, origin, answer)) =
            self.clients.unsynced.pop_front_if(|(batch, ..)| self.group_commit.is_durable(*batch))
        {
            self.deliver_answer(now, origin, answer);
        }
    }

    /// Delivers the result of an operation to its recipient.
    pub(crate) fn deliver_answer(&mut self, now: Now, origin: ReplyTo, answer: Answer<'static>) {
        match origin {
            ReplyTo::Eviction { key_hash, size, .. } => {
                self.capacity.eviction.on_answer(now, key_hash, size, &answer);
            }
            ReplyTo::Client { link, ticket } => {
                let absence =
                    self.clients.table.end_wait(now, (link, ticket), &mut self.monitoring.stats);
                self.monitoring.stats.traffic.on_answer(absence, &answer);
                self.clients.table.reply((link, ticket), |reply| answer.write(reply));
            }
            ReplyTo::ServedPart { part, index, .. } => {
                if let Some(levels) = &mut self.levels {
                    levels.on_served(part, index, answer);
                }
            }
            ReplyTo::Part { fan_out, index } => {
                let limits = &self.setup.request_limits();
                if let Some(answered) =
                    self.clients.fan_outs.on_answer(fan_out, index, answer, limits)
                {
                    commands::finish_fan_out(self, now, answered);
                }
            }
        }
    }

    /// Continues a FLUSHALL with the weaker databases. The strong databases were flushed first, because they may
    /// refuse.
    pub(crate) fn flush_others(&mut self, now: Now, caller: Caller) {
        // The strong databases count as a part, so that a failure of another part makes the reply INDOUBT.
        let fan_out = self.clients.fan_outs.begin(caller, Waiting::Writes, Db::COUNT);
        let part = |db: Db| ReplyTo::Part { fan_out, index: db.index() as u32 };
        self.deliver_answer(now, part(Db::STRONG), Answer::Ok);
        if let Some(levels) = self.levels.as_deref_mut().filter(|levels| levels.is_on()) {
            let client = self.clients.table.get(caller.0);
            let is_direct = client.is_some_and(|client| client.connection.speaks_cluster());
            for db in [Db::QUORUM, Db::EVENTUAL] {
                let flush =
                    KeyspaceRequest::flush(levels.extent(is_direct, self.setup.slots), is_direct);
                levels.submit_keyspace_request(now.mono, (caller.0, part(db)), db, flush);
            }
            return;
        }
        self.with_quorum(|quorum, replica, log| quorum.flush(now, replica, log, part(Db::QUORUM)));
        self.replica.flush(now, &mut self.group_commit, Db::EVENTUAL);
        match self.group_commit.wait_for_all() {
            Some(batch) => self.clients.unsynced.push_back((batch, part(Db::EVENTUAL), Answer::Ok)),
            None => self.deliver_answer(now, part(Db::EVENTUAL), Answer::Ok),
        }
    }
}

/// Client operations on the eventual database that first fetch the key's record from another member.
impl Node {
    pub(crate) fn run_relays(&mut self, now: Now) {
        let timeout = self.setup.timing.request;
        let is_late = |since| since + timeout <= now.mono;
        while self.peers.relays.oldest().is_some_and(is_late) {
            self.give_up_relay(now);
        }
        if !self.votes() {
            self.peers.send_relays(&mut self.rng);
        } else if !self.peers.relays.has_sent() {
            while let Some(Relay { origin, op, .. }) = self.peers.relays.take_oldest() {
                self.run_on_replica(now, origin, Db::EVENTUAL, &op.op());
            }
        }
        self.update_service();
    }

    pub(crate) fn give_up_relay(&mut self, now: Now) {
        let Some(Relay { origin, is_read, .. }) = self.peers.relays.take_oldest() else { return };
        let refusal = Refusal::of(&self.cluster, "no member answered in time");
        self.deliver_answer(now, origin, refusal.reply(is_read));
    }

    /// Handles a member's response to a relayed operation, and runs the operation. `record` is the member's record of
    /// the key, or empty if it has none.
    pub(crate) fn on_answered(&mut self, now: Now, from: NodeId, id: u64, record: &[u8]) {
        let Some(relay) = self.peers.relays.take(id) else { return };
        if !record.is_empty()
            && self.replica.merge_fetched(now, &mut self.group_commit, from, record).is_err()
        {
            let refusal = Refusal::of(&self.cluster, "a member sent a bad record");
            return self.deliver_answer(now, relay.origin, refusal.reply(relay.is_read));
        }
        self.run_on_replica(now, relay.origin, Db::EVENTUAL, &relay.op.op());
    }
}

/// The weaker databases with several shards.
impl Node {
    /// Called when this node's disk or a peer shows that the cluster has shards. The node may not have the shard state
    /// yet.
    pub(crate) fn expect_shards(&mut self) {
        self.ensure_shards();
        self.levels.iter_mut().for_each(|levels| levels.warn());
    }

    /// Runs the shard logic of the weaker databases before the databases do their work of this turn. Logs the shard
    /// state change that it asks for, if any.
    pub(crate) fn begin_turn_of_levels(&mut self, now: Now) {
        if self.shards.as_mut().is_some_and(|shards| shards.take_held_up()) {
            self.postpone_for_any_node(now);
        }
        let Some(next) = self.with_levels(now, Levels::begin_turn).flatten() else { return };
        let Some(committed) = self.strong.shard.committed_state().cloned() else { return };
        self.with_strong(now, |strong, turn| {
            strong.writer(turn).change_shard_state(|shard_state| {
                // The change was decided from `committed`, and may be wrong under a later assignment (S3).
                let is_current = |shard_state: &&ShardState| {
                    shard_state.holding.levels == committed.holding.levels
                        && shard_state.assignment.number == committed.assignment.number
                };
                let mut shard_state = shard_state.filter(is_current)?.clone();
                shard_state.holding.levels = next;
                Some(shard_state)
            });
        });
    }

    /// Runs the shard logic of the weaker databases after the databases have done their work of this turn, and delivers
    /// its replies.
    pub(crate) fn end_turn_of_levels(&mut self, now: Now) {
        self.with_levels(now, Levels::end_turn);
        let has_shards = self.levels.as_ref().is_some_and(|levels| levels.has_shards());
        if std::mem::replace(&mut self.peers.has_shards, has_shards) != has_shards {
            self.peers.iter_mut().for_each(|peer| peer.users.sent = None);
            self.clients.accounts.send_users_report(&mut self.peers);
        }
        while let Some((origin, answer)) =
            self.levels.as_mut().and_then(|levels| levels.poll_answer())
        {
            self.deliver_answer(now, origin, answer);
        }
    }

    fn with_levels<T>(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Levels, &mut LevelsContext<'_>) -> T,
    ) -> Option<T> {
        let is_fit =
            self.votes() && self.strong.log().has_all_keys() && self.peers.service == Service::Full;
        let ((count, size), limits) = (self.quorum.load(), &self.setup.limits);
        let is_busy = self.is_log_full()
            || count > limits.requests_max
            || size > self.setup.requests_size_max();
        let limits = self.setup.request_limits();
        let levels = self.levels.as_deref_mut()?;
        levels.follow(self.strong.shard.committed_state(), is_fit, self.strong.shard.is_held);
        self.replica.set_connectivity(self.peers.connectivity(self.cluster.votes()));
        let context = &mut LevelsContext {
            now,
            limits,
            replica: &mut self.replica,
            group_commit: &mut self.group_commit,
            tables: &self.tables,
            peers: &self.peers,
            rng: &mut self.rng,
            shards: self.shards.as_deref_mut()?,
            quorum: &mut self.quorum,
            strong: &mut self.strong,
            clients: &mut self.clients.table,

            capacity: &mut self.capacity,
            members: &self.members,
            settings: &self.setup.settings,
            is_busy,
            stops: self.stopping.draining.is_some(),
        };
        let result = work(levels, context);
        self.peers.take_outputs(&mut self.replica, &mut self.links);
        Some(result)
    }
}
