//! The final phase of a run: no more faults start, and only the nodes listed in the case's `core` stay up. Within a
//! limited time they must serve every database, and all replicas must become identical.

use super::{COMPARE_MS, World, net::Event};
use crate::{
    case::{FIELD_DB, FIELD_TTL_MAX_MS, FaultClass, Feature, Op, Step, search::SearchOp},
    chance::Chance,
    history::{Entry, Outcome},
    node_config::EPOCH_MS,
    oracle::{self, Failure, Kind, Observed, Replica, convergence, digest, recovery},
};
use base::record::{Db, Version};
use data::store::strong::{has_deadline, is_extended};
use node::{Node, own_status};

/// Number of nodes whose history is checked.
const HISTORIES_CHECKED: usize = 2;
/// Maximum number of keys that are read from the strong database.
const READ_MAX: usize = 40;
/// Number of keys that a probe reads at a time, normally and if messages are slow. Concurrent reads share the links,
/// and each must be answered within the timeout of one operation.
const READ_AT_ONCE: usize = 8;
const READ_AT_ONCE_SLOWLY: usize = 2;
/// If `output_pause` is at most this many bytes, a node handles a pipeline one request at a time, each with its own
/// round of messages.
const ONE_BY_ONE_SIZE: usize = 64;
/// Messages count as slow if they can take longer than this.
const SLOW_MS: u64 = 50;
/// The approximate size of the log entry of a probe: its write, and the replies to its reads of short values.
const PROBE_ENTRY_SIZE: usize = 64 + 16 * READ_AT_ONCE;
const AGAIN_MS: u64 = 200;
/// If clocks have differed by more than this, the run does not wait for hash fields to expire.
const SKEW_MAX_MS: u64 = 20_000;
/// More than a former leader waits before it closes its clients.
const ROLES_MS: u64 = 4000;

/// Checks that a node serves a database.
pub(super) struct Probe {
    pub(super) node: usize,
    pub(super) db: u8,
    /// Index of the simulated client that sends the requests.
    sim_client: usize,
    attempts: u64,
    /// The delay before the next attempt.
    wait_ms: u64,
    /// The keys to read. The first `own` of them are the ones that this probe is responsible for; the others follow.
    keys: Vec<String>,
    own: usize,
    next_key: usize,
    /// Index in the history at which the last attempt starts.
    first: usize,
    /// Whether the node has taken the writes. The last attempt only reads, because a read that follows a write in a
    /// pipeline may be answered by the leader.
    has_written: bool,
    served: bool,
}

impl World<'_> {
    /// Checks the files, and point-in-time recovery on a few nodes. A simulated disk keeps all of its history.
    pub(super) fn check_histories(&mut self) -> Result<(), Failure> {
        for host in &self.hosts {
            host.node.iter().try_for_each(|node| host.drive.check_files(node))?;
        }
        let may_be_damaged = self.case.faults.iter().any(|fault| {
            matches!(fault.kind.class(), FaultClass::BitRot | FaultClass::MisdirectedWrite)
        });
        let mut members = match self.case.shards {
            Some(_) => self.open.clone(),
            None => self.members().map(|(id, _)| id).collect(),
        };
        self.features.add(Feature::History);
        if let Some(archives) = &mut self.archives {
            self.features.add(Feature::Archive);
            archives.check(&self.raft_logs, true)?;
        }
        let mut chance = Chance::new(self.case.seed, "recovery", 0);
        for _ in 0..HISTORIES_CHECKED.min(members.len()) {
            let id = members.swap_remove(chance.below(members.len() as u64) as usize);
            let cluster = id / self.case.cluster_size();
            let (disk, log) = (&mut self.hosts[id].drive.medium, &self.raft_logs[cluster]);
            recovery::check(id, disk, log, may_be_damaged, &mut chance)?;
        }
        Ok(())
    }

    /// Stops all nodes outside the core, and waits until the core serves requests and its replicas agree. Returns how
    /// many milliseconds that took.
    pub(super) fn end(&mut self) -> Result<u64, Failure> {
        self.quiet = true;
        self.with_recording(|recording, now_us| recording.quiet_us = Some(now_us));
        self.hosts.iter_mut().for_each(|host| host.drive.clear_faults());
        let core = self.case.config.core.clone();
        for node in 0..self.hosts.len() {
            if !core.contains(&node) {
                self.end_incarnation(node, node % 2 == 0);
                self.net.dark[node] = true;
            }
        }
        let core = if self.case.changes_members() { self.complete_changes()? } else { core };
        if self.case.config.has_discovery {
            self.check_removed_idle(core[0])?;
            self.maybe_lose_majority(&core)?;
        }
        let quiet_ms = self.net.now_us / 1000;
        let settle_ms = self.case.settle_ms() + self.case.saving_ms();
        let mut probes = self.probes(&core);
        let mut agreed = false;
        loop {
            self.advance(COMPARE_MS)?;
            let waited_ms = self.net.now_us / 1000 - quiet_ms;
            self.measure_disks(true);
            self.follow_advice();
            let served = self.ask_again(&mut probes);
            let served = served && self.leftover().is_none();
            // The replicas must agree twice in a row, since messages may still have been in flight.
            match (served && self.agrees(&core) && self.agrees_on_users(), agreed) {
                (true, true) => {
                    self.measure_disks(false);
                    return Ok(waited_ms);
                }
                (one, _) if waited_ms < settle_ms => agreed = one,
                _ => {
                    let mut failure = self.overdue(&probes);
                    failure.detail += &self.describe_statuses();
                    return Err(failure.after(waited_ms));
                }
            }
        }
    }

    /// Lets each member that must serve database 0 search all documents. The cluster must have settled.
    pub(super) fn end_searches(&mut self) -> Result<(), Failure> {
        let members = self.members().map(|(id, _)| id);
        let nodes = Vec::from_iter(members.filter(|id| self.must_serve_majorities(*id, true)));
        let until_us = self.net.now_us + self.case.settle_ms() * 1000;
        while let Some(detail) = self.sessions.search_finally(&mut self.net, &nodes) {
            if self.net.now_us > until_us {
                return Err(Failure::new(Kind::Liveness, "service", &detail));
            }
            self.advance(COMPARE_MS)?;
            self.false_claim.take().map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Returns a failure for leftover tombstones or a second leader. Both must disappear once the members can reach
    /// each other, even if no request arrives.
    fn leftover(&self) -> Option<Failure> {
        let leaders = self.members().filter(|(_, node)| node.raft().leads().is_some()).count();
        let too_many =
            || Failure::new(Kind::Liveness, "leaders", &format!("{leaders} members lead"));
        self.kept_tombstone()
            .or_else(|| self.piled_tombstones())
            .or_else(|| (leaders > 1).then(too_many))
    }

    /// Returns a probe for each node and database. The keys of the strong database are divided among the nodes.
    fn probes(&self, core: &[usize]) -> Vec<Probe> {
        let strong_keys: Vec<String> =
            self.case.workload.keys(0).into_iter().take(READ_MAX).collect();
        let probe = |at: usize, db: Db| {
            let (node, number) = (core[at], db.number());
            // Each node reads enough keys to be busy, even if it takes few requests at a time.
            let own = |place: &usize| place % core.len() == at;
            let (own, others): (Vec<usize>, Vec<usize>) = (0..strong_keys.len()).partition(own);
            let keys = own.iter().chain(&others).map(|place| strong_keys[*place].clone());
            Probe {
                node,
                db: number,
                sim_client: self.case.config.clients + Db::COUNT * node + usize::from(number),
                attempts: 0,
                wait_ms: 0,
                own: if db == Db::STRONG { own.len() } else { 0 },
                keys: if db == Db::STRONG { keys.collect() } else { Vec::new() },
                next_key: 0,
                first: 0,
                has_written: false,
                served: false,
            }
        };
        let each = |at| Db::ALL.into_iter().map(move |db| probe(at, db));
        (0..core.len()).flat_map(each).collect()
    }

    /// Starts the next attempt of each idle probe that has not succeeded yet. Returns whether all probes that must
    /// succeed have done so.
    fn ask_again(&mut self, probes: &mut [Probe]) -> bool {
        let at_once = self.read_at_once();
        for probe in probes.iter_mut().filter(|probe| !probe.served) {
            if !self.sim_clients[probe.sim_client].is_done() {
                continue;
            }
            let asked = self.history.iter().skip(probe.first);
            let mut asked = asked.filter(|entry| entry.client == probe.sim_client).peekable();
            if probe.attempts > 0 && asked.peek().is_some() && asked.all(is_served) {
                probe.next_key += at_once;
                probe.served = probe.has_written;
                probe.has_written = probe.next_key >= probe.own;
                probe.wait_ms = 0;
            }
            if !probe.served {
                probe.first = self.history.len();
                self.attempt(probe, at_once);
                // Stagger the retries, so that probes on a slow link don't compete with each other.
                let stagger_ms = AGAIN_MS + 37 * probe.sim_client as u64;
                probe.wait_ms = (probe.wait_ms + stagger_ms).min(self.case.settle_ms() / 16);
            }
        }
        let may_wait = |probe: &Probe| probe.served || !self.must_serve(probe);
        probes.iter().all(may_wait)
    }

    fn read_at_once(&self) -> usize {
        let (far, busy) = self.slows();
        if (far || busy) && self.case.config.limits.output_pause <= ONE_BY_ONE_SIZE {
            return 1;
        }
        if far || (busy && self.takes_few()) { READ_AT_ONCE_SLOWLY } else { READ_AT_ONCE }
    }

    fn attempt(&mut self, probe: &mut Probe, at_once: usize) {
        let at_ms = self.net.now_us / 1000 + probe.wait_ms;
        let (node, db, client) = (probe.node, probe.db, probe.sim_client);
        let (key, value) = (format!("probe{node}"), format!("probe{node}.{}", probe.attempts));
        let mut ops =
            vec![if probe.has_written { Op::Get { key } } else { Op::Set { key, value } }];
        let keys = probe.keys.iter().skip(probe.next_key).take(if probe.has_written {
            0
        } else {
            at_once
        });
        ops.extend(keys.map(|key| Op::Get { key: key.clone() }));
        probe.attempts += 1;
        // Use a new connection: an old one may lead to an earlier incarnation without the client knowing.
        let step = Step { at_ms, client, node, fresh: true, ops, db: Some(db), torn: None };
        self.sim_clients[client].steps.push_back(step);
        self.net.schedule(self.net.now_us, Event::Wake(client));
    }

    /// Whether a node must serve a database. The strong and quorum databases need a majority of voting members, and a
    /// node that says that it is ready claims to have one.
    fn must_serve(&self, probe: &Probe) -> bool {
        let is_blocked = probe.db == 1 && self.is_quorum_blocked(probe.node);
        let is_ready = || {
            self.node(probe.node).is_some_and(|it| own_status(it, self.now(probe.node)).is_ready)
        };
        probe.db == 2
            || (!is_blocked
                && (self.must_serve_majorities(probe.node, probe.db == 0) || is_ready()))
    }

    /// Whether the quorum database must wait at a node, because that node or too many others wait for a source.
    fn is_quorum_blocked(&self, node: usize) -> bool {
        let waiting = self.waiting_for_source();
        let takes_part = |id: &&usize| self.votes(**id) && !waiting.contains(id);
        let count = self.case.config.core.iter().filter(takes_part).count();
        waiting.contains(&node) || (!waiting.is_empty() && count < self.quorum())
    }

    /// Returns the members whose status says that they wait for a source, provided that one of them does lack a source.
    /// The others need that one for a round.
    pub(super) fn waiting_for_source(&self) -> Vec<usize> {
        if !self.members().any(|(id, _)| self.lacks_source(id)) {
            return Vec::new();
        }
        let says_so = |(id, node): &(usize, &Node)| {
            node.problem_names(self.now(*id)).contains(&"catch_up_blocked")
        };
        let mut waiting = Vec::from_iter(self.members().filter(says_so).map(|(id, _)| id));
        if !waiting.iter().any(|id| self.lacks_source(*id)) {
            waiting.clear();
        }
        waiting
    }

    fn must_serve_majorities(&self, node: usize, is_strong: bool) -> bool {
        let votes = self.hosts[node].node.as_ref().is_some_and(|node| node.votes());
        self.is_whole() || (votes && self.has_majority(is_strong))
    }

    /// Returns a client's timeout for requests to a node. In the final phase, a node that accepts few requests at a
    /// time handles those of the three databases one after the other. Each may take long if messages are slow, or time
    /// out if the node has no majority.
    pub(super) fn timeout_ms(&self, node: usize) -> u64 {
        let (far, busy) = self.slows();
        let slow = far || busy || !self.must_serve_majorities(node, true);
        let waits = self.quiet && self.takes_few() && slow;
        let usual_ms = self.case.config.timeout_ms() * if waits { Db::COUNT as u64 } else { 1 };
        // A node sets no deadline while the pieces of an entry make progress. The probes of all nodes share the window.
        let probes = if self.quiet { self.hosts.len() } else { 0 };
        let pieces_ms = self.case.window_delay_ms(std::iter::repeat_n(PROBE_ENTRY_SIZE, probes));
        usual_ms + pieces_ms + self.slowed_by_ms
    }

    /// Whether messages are slow, and whether turns take time.
    fn slows(&self) -> (bool, bool) {
        (self.case.config.slowest_ms() > SLOW_MS, self.case.config.turn_us > 0)
    }

    /// Whether the limit on concurrent requests is at most the number of databases.
    const fn takes_few(&self) -> bool {
        self.case.config.limits.requests_max <= Db::COUNT
    }

    /// Whether a node must agree with the rest of the core in a database. The strong database needs a leader for that.
    fn must_agree(&self, node: usize, db: Db) -> bool {
        if db == Db::STRONG { self.is_led() } else { !self.lacks_source(node) }
    }

    /// Whether a node is behind a horizon that only a member outside the core can have reached, so that it must wait
    /// for that member.
    fn lacks_source(&self, node: usize) -> bool {
        let Some((own, true)) = self.node(node).map(|node| node.claims().horizon()) else {
            return false;
        };
        let mut horizons = self.members().map(|(_, node)| node.claims().horizon());
        !self.is_whole() && horizons.all(|(other, is_behind)| is_behind || other < own.max(1))
    }

    /// Returns the first difference between replicas that must agree.
    fn difference(&self, mut replicas: Vec<(usize, Replica)>) -> Option<Failure> {
        let strong = self.is_led().then(|| convergence::difference(&replicas, &[Db::STRONG]));
        strong.flatten().or_else(|| {
            replicas.retain(|(node, _)| !self.lacks_source(*node));
            convergence::difference(&replicas, &convergence::LEADERLESS)
        })
    }

    /// Whether the core must have a leader.
    pub(super) fn is_led(&self) -> bool {
        self.is_whole() || self.has_majority(true)
    }

    /// Whether all members are in the core.
    pub(super) const fn is_whole(&self) -> bool {
        self.case.config.core.len() == self.hosts.len()
    }

    /// Whether a majority of the members votes, in the strong database or in the quorum database.
    fn has_majority(&self, is_strong: bool) -> bool {
        let counts = if is_strong { votes_everywhere } else { Node::votes };
        let votes = |node: &&usize| self.hosts[**node].node.as_deref().is_some_and(counts);
        self.case.config.core.iter().filter(votes).count() >= self.quorum()
    }

    pub(super) fn quorum(&self) -> usize {
        self.membership.configurations.newest().voters().count() / 2 + 1
    }

    /// Returns the failure that describes what did not complete in time.
    fn overdue(&self, probes: &[Probe]) -> Failure {
        let unserved = probes.iter().find(|probe| !probe.served && self.must_serve(probe));
        if let Some(mut difference) = self.difference(self.compared().0) {
            difference.detail += &self.log_state();
            return difference;
        }
        if let Some(difference) = self.wrong_users(true) {
            return difference;
        }
        let Some(Probe { node, db, .. }) = unserved else {
            let restless = &format!("replicas do not come to rest{}", self.log_state());
            return self
                .leftover()
                .unwrap_or_else(|| Failure::new(Kind::Liveness, "convergence", restless));
        };
        let last = self.history.iter().rev().take(1000);
        let mut last = last.filter(|entry| entry.node == *node && entry.db == *db);
        let Some(entry) = last.find(|entry| !is_served(entry)) else {
            let detail = format!("n{node} did not answer in database {db} when all was quiet");
            return Failure::new(Kind::Liveness, "service", &detail);
        };
        let mut detail = format!("n{node} answered {:?} with {:?}", entry.op, entry.outcome);
        if *db == 0 {
            detail += &self.log_state();
        }
        Failure::new(Kind::Liveness, "service", &detail)
    }

    /// Describes the Raft state of each member, for a failure message.
    fn log_state(&self) -> String {
        let state = |(id, node): (usize, &Node)| {
            let (raft, votes) = (node.raft(), if node.votes() { "votes" } else { "does not vote" });
            let leader = raft.leader().map_or_else(|| "nobody".to_owned(), |id| id.to_string());
            let (term, last, commit, data_loss) =
                (raft.term().0, raft.last(), raft.commit().0, raft.promise().data_loss);
            format!(
                "; n{id} {votes}, follows {leader} in term {term}, has {last}, commit {commit}, mark {data_loss:?}"
            )
        };
        self.members().map(state).collect()
    }

    /// Whether the replicas of the core agree. Usually a quick comparison of digests and flush versions is enough.
    fn agrees(&self, core: &[usize]) -> bool {
        // Tables that are loading a snapshot have its version before they have its keys.
        let is_whole = |node: &Node| !self.is_led() || node.raft_applied().is_some();
        if !core.iter().all(|node| self.node(*node).is_some_and(is_whole)) {
            return false;
        }
        let (mut same, mut counts) = (true, true);
        for db in Db::ALL {
            let nodes = core.iter().filter(|node| self.must_agree(**node, db));
            let databases = nodes.filter_map(|node| self.node(*node)).map(Node::databases);
            let images: Vec<_> = databases
                .map(|all| ((digest(all, db), all.store.flushed(db)), all.live(db)))
                .collect();
            same &= images.iter().all(|image| image.0 == images[0].0);
            // Key counts may differ for a value that expired according to a clock which was later set back.
            counts &= images.iter().all(|image| image.1 == images[0].1);
        }
        if same && counts || !same && self.case.clocks_set_back().is_empty() {
            return same;
        }
        let (replicas, has_left_out) = self.compared();
        (same || has_left_out) && self.difference(replicas).is_none()
    }

    /// Returns the data that must become identical, and whether any records were excluded from it.
    fn compared(&self) -> (Vec<(usize, Replica)>, bool) {
        let (mut replicas, wall_ms) = (self.replicas(), EPOCH_MS + self.net.now_us / 1000);
        let latest_ms = self.hosts.iter().map(|host| host.latest_wall_ms).max().unwrap_or(0);
        let has_left_out = !self.case.clocks_set_back().is_empty()
            && convergence::leave_out_early_remains(&mut replicas, wall_ms, latest_ms);
        (replicas, has_left_out)
    }

    /// Returns the data of all running members.
    pub(super) fn replicas(&self) -> Vec<(usize, Replica)> {
        self.members().map(|(id, node)| (id, Replica::of(node.databases()))).collect()
    }

    /// Returns the first failure of a disk or of a node's limits, or a refused SELECT.
    pub(super) fn check_hosts(&self) -> Result<(), Failure> {
        let safety = |oracle, detail: &str| Err(Failure::new(Kind::Safety, oracle, detail));
        if let Some(failure) = &self.disk_failure {
            return safety("disk", failure);
        }
        if let Some(broken) = &self.broken {
            return safety("limits", broken);
        }
        if self.refused_select {
            return safety("replies", "a SELECT was refused");
        }
        Ok(())
    }

    pub(super) fn check(&mut self, settled: bool) -> Result<(), Failure> {
        self.check_hosts()?;
        self.version_monotonicity.check()?;
        self.overcounted.take().map_or(Ok(()), Err)?;
        self.false_claim.take().map_or(Ok(()), Err)?;
        self.wrong_users(settled).map_or(Ok(()), Err)?;
        self.returned_key().filter(|_| settled).map_or(Ok(()), Err)?;
        let nodes = self.hosts.iter().enumerate();
        let voting = nodes.filter(|(_, host)| host.node.as_deref().is_some_and(votes_everywhere));
        let observed = Observed {
            settled,
            no_data_lost: !self.lost && self.case.config.core.len() == self.hosts.len(),
            voting: voting.map(|(id, _)| id).collect(),
            members_change: self.case.changes_members(),
            dropped: self.dropped(),
            unmerged: self.unmerged(),
            left_out: self.left_out(),
            quorum: self.quorum(),
            lost: self.disaster_loss,
            skew_us: self.case.skew_us(self.net.now_us),
            clocks_set_back: self.case.clocks_set_back(),
            now_us: self.net.now_us,
            grace_us: self.case.config.timing.skew_max.0 * 1000,
            history: std::mem::take(&mut self.history),
            backups: std::mem::take(&mut self.backups),
            replicas: self.replicas(),
            held: self.watches.take(),
            session_keys: self.case.search_ops().filter_map(SearchOp::created_key).collect(),
            stops: (self.case.keeps_serving() || self.case.has_only_a_lagging_disk())
                .then(|| self.stops()),
        };
        if let Some(recording) = &mut self.net.recording {
            recording.evidence = Observed {
                settled,
                no_data_lost: observed.no_data_lost,
                quorum: observed.quorum,
                lost: observed.lost,
                skew_us: observed.skew_us,
                clocks_set_back: observed.clocks_set_back.clone(),
                ..Observed::default()
            };
        }
        let outcome = oracle::check(&observed).and_then(|histories| {
            self.histories = histories;
            // The digests were equal; check the data itself too.
            let difference = self.difference(self.compared().0);
            difference.filter(|_| settled).map_or(Ok(()), Err)
        });
        self.history = observed.history;
        outcome.and_then(|()| oracle::slowness::check(self.case, &self.history, &self.terms))
    }

    /// Checks that all other members have applied each tombstone that a node has removed: each has it or something
    /// newer, has removed it too, or knows from its GC watermark that it may be gone. A node without a watermark, or
    /// whose disk was rolled back, may have lost data and is exempt.
    pub(super) fn check_removed(&mut self, id: usize) {
        for (db, key, version) in self.version_monotonicity.take_removed() {
            let hlc = Version::from_bits(version).hlc();
            // Removal by a horizon does not wait for all members, and a node that has the horizon does not accept
            // tombstones below it.
            let is_covered = matches!(db, Db::QUORUM | Db::EVENTUAL);
            let has_horizon = |node: &Node| is_covered && hlc <= node.claims().horizon().0;
            if self.node(id).is_some_and(has_horizon) {
                continue;
            }
            let lacks = self.members().find(|&(at, node)| {
                let removed = self.version_monotonicity.has_removed(at, db, &key, version);
                let held = node.store().get(db, &key).map_or(0, |held| held.version.to_bits());
                let flushed = node.store().flushed(db).to_bits();
                let lacks =
                    held.max(flushed) < version && !removed && !self.hosts[at].log_end_unknown;
                lacks
                    && !has_horizon(node)
                    && node.watermark().is_some_and(|watermark| watermark < hlc)
            });
            if let Some((other, _)) = lacks {
                let detail =
                    format!("n{id} removed the tombstone {version:x} before n{other} had it");
                self.version_monotonicity.fail(db, &key, detail);
            }
        }
    }
}

/// The end of a run with hash fields and libraries. The expired fields must disappear although no request names them,
/// and then each field and library is read once more.
impl World<'_> {
    /// Checks the final state of fields and libraries. The cluster must have settled.
    pub(super) fn end_fields(&mut self) -> Result<(), Failure> {
        let keys = self.case.workload.keys(FIELD_DB);
        let leader = self.leader().filter(|_| !keys.is_empty() && self.is_led());
        let Some((node, _)) = leader else { return Ok(()) };
        self.await_expiry()?;
        let (client, first) = (self.case.config.clients + Db::COUNT * node, self.history.len());
        for key in keys {
            let (at_ms, ops, db) = (self.net.now_us / 1000, vec![Op::Get { key }], Some(FIELD_DB));
            let step = Step { at_ms, client, node, fresh: true, ops, db, torn: None };
            self.sim_clients[client].steps.push_back(step);
            self.net.schedule(self.net.now_us, Event::Wake(client));
            while !self.sim_clients[client].is_done() {
                self.advance(self.case.config.slowest_ms() + 1)?;
            }
        }
        self.false_claim.take().map_or(Ok(()), Err)?;
        oracle::check_replies(&self.history[first..])?;
        oracle::fields::check(&self.history, self.case.skew_us(self.net.now_us), self.disaster_loss)
            .map(drop)
    }

    /// Waits until no member stores a field with an expiry.
    fn await_expiry(&mut self) -> Result<(), Failure> {
        let skew_ms = self.case.skew_us(self.net.now_us) / 1000;
        if skew_ms > SKEW_MAX_MS {
            return Ok(());
        }
        let until_us =
            self.net.now_us + (FIELD_TTL_MAX_MS + skew_ms + self.case.settle_ms()) * 1000;
        while let Some((node, hash)) = self.expiring_hash() {
            if self.net.now_us > until_us {
                let detail = format!("n{node} still stores expiring fields in {hash}");
                return Err(Failure::new(Kind::Liveness, "expired fields", &detail));
            }
            self.advance(COMPARE_MS)?;
        }
        Ok(())
    }

    /// Returns a member and the key of one of its hashes that has expiring or expired fields, if there is one.
    fn expiring_hash(&self) -> Option<(usize, String)> {
        self.members().find_map(|(id, node)| {
            let (_, record) = node
                .tables()
                .keys
                .records()
                .find(|(_, it)| has_deadline(it) && !is_extended(it))?;
            Some((id, String::from_utf8_lossy(record.key).into_owned()))
        })
    }
}

impl World<'_> {
    /// Waits until the client that chooses by role is right about every node. The cluster must have settled.
    pub(super) fn end_roles(&mut self) -> Result<(), Failure> {
        let until_us = self.net.now_us + (self.case.settle_ms() + ROLES_MS) * 1000;
        while let Some(detail) = self.sessions.mistaken_role() {
            if self.net.now_us > until_us {
                return Err(Failure::new(Kind::Liveness, "roles", &detail));
            }
            self.advance(COMPARE_MS)?;
            self.false_claim.take().map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}

/// Whether a node votes in the strong database as well as in the others. After a disaster recovery start that takes a
/// little longer for the strong database: until the leader has cleared the members' recovering marks (L12).
pub(super) fn votes_everywhere(node: &Node) -> bool {
    node.votes() && !node.raft().promise().data_loss.awaits_election()
}

fn is_served(entry: &Entry) -> bool {
    let failed = matches!(
        entry.outcome,
        Outcome::InDoubt | Outcome::Refused | Outcome::Unknown | Outcome::Wrong(_)
    );
    !failed
}
