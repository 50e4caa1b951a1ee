//! Feeds [`Numbering`](crate::numbering::Numbering) with what the node learns, and applies its value to the
//! connections and the log.

use super::users::catalog_writer;
use crate::{
    Found, Node, StrongDatabases,
    accounts::{admission::Stage, catalog_writer::Change},
    client::wait::Awaited,
    connections::state::Caller,
    numbering::{self, Contents, INITIAL_KEY, Proposal},
};
use base::{
    probe::{Mutant, planted},
    record::Db,
    time::Now,
};
use data::command::op::{Answer, Op};
use log::Loss;

impl Node {
    /// Sets the flag `--strong-databases`. Must be called before the log is replayed.
    pub fn set_strong_databases(&mut self, flag: StrongDatabases) {
        self.numbering.set_flag(flag);
        self.strong.replicator.log.all_are_strong = self.numbering.all_are_strong();
    }

    pub(crate) fn has_keys_of_weaker_levels(&self) -> bool {
        self.replica.store.live(Db::QUORUM) + self.replica.store.live(Db::EVENTUAL) > 0
    }

    /// Initializes the numbering from the data directory. Called after the log is replayed, and before the cluster can
    /// be bootstrapped in this incarnation.
    pub(crate) fn resume_numbering(&mut self, found: &Found) {
        let (cluster, were_all_strong) =
            (&self.cluster, self.strong.replicator.disk.were_all_strong);
        let is_used = cluster.has_logged_bootstrap()
            || cluster.is_restored()
            || (self.has_keys_of_weaker_levels() && !were_all_strong);
        self.numbering.on_recovered(match found.loss {
            Loss::More => Contents::Damaged { were_all_strong },
            Loss::None | Loss::Tail if is_used => Contents::Used { were_all_strong },
            Loss::None | Loss::Tail => Contents::Empty,
        });
        self.read_numbering();
    }

    /// Rereads and applies the cluster's stored value. Called when its records or the catalog may have changed.
    pub(crate) fn read_numbering(&mut self) {
        let catalog = self.clients.accounts.catalog().map(|catalog| &**catalog);
        self.numbering.read_stored(catalog, &self.replica.store);
        self.apply_numbering();
    }

    /// Applies the current value. If it has changed, closes the connections that have selected database 1 or 2. Their
    /// clients reconnect and repeat SELECT, so that they don't keep using a different database than other clients under
    /// the same number.
    pub(crate) fn apply_numbering(&mut self) {
        let all_are_strong = self.numbering.all_are_strong();
        if self.strong.log().all_are_strong != all_are_strong {
            self.strong.replicator.log.all_are_strong = all_are_strong;
            tracing::info!("strong-databases is {}", numbering::name(all_are_strong));
            self.clients.table.renumber(all_are_strong);
            self.forget_closed();
        }
        // With `auto` the next start takes the value from the log, so it must be logged before the cluster is
        // bootstrapped.
        if self.numbering.is_auto() {
            let mut entry = Vec::new();
            self.strong.replicator.disk.write_numbering(all_are_strong, &mut entry);
            self.group_commit.log_entries(&entry);
        }
    }

    /// On a node with `auto`, stores the value `all` once every member is known to have it. Called at the end of a
    /// turn.
    #[inline]
    pub(crate) fn settle_numbering(&mut self, now: Now) {
        let is_open = self.numbering.is_undecided() || self.numbering.wants_to_store();
        if !is_open || !self.votes() || self.peers.iter().any(|peer| !peer.links.is_live()) {
            return;
        }
        self.numbering.on_all_reported();
        if self.numbering.wants_to_store()
            && self.shards.is_none()
            && self.peers.iter().all(|peer| peer.all_are_strong)
            && self.clients.accounts.admission.stage() == Stage::Current
        {
            catalog_writer!(self, now)
                .write(&Op::set(INITIAL_KEY, numbering::name(true).as_bytes()));
            self.read_changed_users(now);
        }
    }

    /// Handles STRONGDATABASES. Database 2 is served without a majority, so a member that missed the switch would
    /// acknowledge writes that no client finds afterwards.
    pub(crate) fn switch_numbering(&mut self, now: Now, caller: Caller, all_are_strong: bool) {
        let change = Change::StrongDatabases(all_are_strong);
        let unreachable = self.peers.iter().find(|peer| !peer.links.is_live());
        if let Some(peer) = unreachable {
            let error = numbering::needs_member(self.members.name(peer.id));
            return self.clients.table.reply(caller, |reply| reply.error(&error));
        }
        // Other shards count from the entry that adds them until their removal is committed.
        let mut states = self.tables.metadata.shard_state().into_iter().chain(self.shard_state());
        if self.has_several_shards() || states.any(|own| own.assignment.shards.len() > 1) {
            return self.send_change(now, caller, change);
        }
        let answer = catalog_writer!(self, now).carry_out(&change);
        if answer != Answer::Ok || planted(Mutant::SwitchesWithoutAll) {
            return self.answer_when_replicated(now, caller, answer);
        }
        let until = now.mono + self.setup.timing.request;
        let (waits, replica, log) = (&mut self.clients.waits, &self.replica, &self.group_commit);
        waits.answer_when_replicated(caller, answer, replica, log, Awaited::All, until);
    }

    /// Called when the first shard of another cluster wants to add this cluster, but has a different value. Adopts that
    /// value if this cluster is empty and its flag allows it.
    pub(crate) fn consider_numbering(&mut self, now: Now, proposal: Proposal) {
        let is_empty = self.tables.keys.totals().keys == 0
            && !self.has_keys_of_weaker_levels()
            && self.strong.shard.committed_state().is_none();
        if is_empty
            && self.numbering.accepts(proposal)
            && self.numbering.all_are_strong() != proposal.all_are_strong
        {
            let change = Change::StrongDatabases(proposal.all_are_strong);
            catalog_writer!(self, now).carry_out(&change);
            self.read_changed_users(now);
        }
    }
}
