//! Declares the oracles by subject, each with the name that its failures have and with what it checks.
//!
//! A test compares these names with those in the simulator's code, and writes `sim/REFERENCE.md` from them.

/// The oracles of one subject.
#[derive(Clone, Copy, Debug)]
pub struct Subject {
    pub title: &'static str,
    /// The name of each oracle, and what it checks.
    pub oracles: &'static [(&'static str, &'static str)],
}

macro_rules! subjects {
    ($($title:literal { $($(#[doc = $doc:literal])+ $name:literal,)* })*) => {
        pub const SUBJECTS: &[Subject] = &[$(Subject {
            title: $title,
            oracles: &[$(($name, concat!($($doc),+).trim_ascii_start()),)*],
        },)*];
    };
}

subjects! {
    "Reads and writes" {
        /// The requests for each key, hash field or library are linearizable. One in doubt takes effect at most once,
        /// and a refused one never does.
        "linear",
        /// Database 0 is strictly serializable: one order of the requests for all keys explains every reply.
        "serial",
        /// Transactions, scripts and commands on a pair of keys are atomic.
        "together",
        /// Every majority's newest record of a key is one that a read could return.
        "chosen",
        /// A scan misses no key that existed throughout, and invents none.
        "scan",
        /// A search equals a full scan of a model, and sees nothing uncommitted or hidden from its user.
        "search",
        /// Members with the same keys give the same answers to approximate searches.
        "vectors",
        /// An index that does not fit exceeds `max-memory` by little, and is built once it fits. If another member
        /// has it, the node does not lead, and its searches are answered.
        "indexes",
        /// Flushed values do not reappear.
        "flushed",
        /// The replicas that WAIT counts have the write.
        "waited",
        /// No client sees a shared counter fall.
        "counter",
        /// A job that a producer has resent with IDMP is in its stream once, and a released one is delivered again.
        "exactly once",
        /// No member acknowledges a write during CLIENT PAUSE.
        "pause",
        /// All members have an acknowledged STRONGDATABASES.
        "switch",
        /// After an upgrade, the numbers 1 and 2 stay closed while they could hide keys, and then open.
        "numbers",
        /// A Sentinel port names a node that has been a leader, or its own if all nodes are masters.
        "sentinel",
        /// Every reply has the right form.
        "replies",
        /// An acknowledged element is delivered once and in order, or is still queued. Only a pop in doubt may lose
        /// one.
        "queue",
        /// Blocked clients are served in order. None is forgotten or times out early.
        "waiters",
        /// Subscribers get each committed message once and in the same order, or are disconnected.
        "messages",
        /// A cached value is still current, or was invalidated.
        "caches",
    }
    "The weaker databases" {
        /// Every value was written by a client, and is not read after it has expired.
        "thin air",
        /// An acknowledged write exists, was replaced, or in the eventual database was saved to a file after a long
        /// absence.
        "acknowledged",
        /// A node never returns an older version than it returned before.
        "shown",
        /// No replica goes back to an older version or GC watermark (`docs/internals/leaderless.md#gc-watermark`).
        "growth",
        /// What a node believes to be on a majority really is.
        "held",
        /// Deleted keys stay deleted after their tombstones are removed.
        "returned",
    }
    "Replication, membership and users" {
        /// Each term has one leader, which has all committed entries. All members commit the same entries, and reach
        /// the same keys. Damage loses no entry that has an intact copy, and none at all without an operator.
        "log",
        /// A Redis replica applies only committed writes, and ends with the leader's strings. A request for a one-time
        /// dump is answered. It is refused if the quorum database has keys, but not for keys that nobody has written.
        "replica",
        /// A dump has the strings of one committed state, and no append-only file stays that lacks a write.
        "dump",
        /// An empty member founds no second cluster, and an emptied majority does not vote without a rescue.
        "discovery",
        /// Each cluster configuration (`docs/internals/membership.md#the-cluster-configuration`) follows from the
        /// previous one, and is stored by a quorum.
        "maps",
        /// A clone, or a node with another cluster's directory, is displaced (`docs/internals/bootstrap.md#identity`)
        /// in time.
        "impostor",
        /// Only a proven member acts as one. No consumer stays blocked after losing access.
        "access",
        /// An acknowledged change of users is not lost, and a revoked user is not served.
        "revoked",
        /// All nodes and shards enforce the same ACL rules.
        "users",
        /// An unchanged ACL file deletes no user, and a late copy brings back no earlier content.
        "acl file",
    }
    "Availability" {
        /// No request to another node fails when one node stops, one link breaks, one disk lags or the members change.
        /// A broken link counts only if the writes under way can reach the next leader before a transfer times out.
        "handover",
        /// A client that asks for a node's role only when it connects learns a new role within a bound.
        "roles",
        /// No request fails while nodes are merely busy or overloaded.
        "slowness",
        /// A busy node still notices that others have fallen silent.
        "silence",
        /// An endless script is stopped, and leaves no write behind.
        "runaway",
        /// A request that is known to have brought down one leader is not sent to another.
        "suspect",
        /// A node whose disk hangs reports it.
        "health",
        /// A node that has refused its clients for ten seconds names a problem that can explain it. So does one that
        /// has no complete copy, or is open beside its open source. Refusals don't count in the last stage of the
        /// node's removal, or while any link is slowed by a quarter of the request timeout or more. A node lists no
        /// problem of a member that it does not reach.
        "status",
        /// After the faults, and after the steps that the status advises, every node that has a majority or says that
        /// it is ready serves reads and writes. The quorum database may wait for the only members that have a horizon,
        /// if they stay down and the waiting node reports `catch_up_blocked`.
        "service",
        /// After the faults, at most one member leads.
        "leaders",
        /// All replicas become identical.
        "convergence",
        /// Every membership change completes.
        "completion",
        /// Expired hash fields are removed from all members.
        "expired fields",
        /// All tombstones are removed, or stay within their limit while members are away.
        "tombstones",
    }
    "Shards" {
        /// At most one shard serves each slot.
        "owners",
        /// The version of a key only increases, even when the key moves.
        "versions",
        /// While one node of a shard fails at a time, no request to another node fails.
        "errors",
        /// A node that gets SIGTERM stops serving within its drain timeout.
        "drain",
        /// A write that was given up during a long freeze reaches no shard.
        "late",
        /// A read of a weaker database returns only what its consistency level allows.
        "levels",
        /// A shard on older disks harms no key of another shard, and all slots are served again.
        "older disks",
        /// All members report diverged logs, serve no two values, and go on by the manual's steps.
        "diverged",
        /// `MOVED` names a present or former owner of the slot, and never in a loop.
        "moved",
        /// Every shard runs the last acknowledged code of a library, or that of a change in doubt.
        "functions",
        /// At the end no cache is stale, and no connected subscriber lacks a message.
        "listeners",
        /// A subscriber gets each keyspace notification once and in order, or is disconnected.
        "keyspace",
        /// A volatile policy evicts only keys with a TTL, and evicted keys do not reappear.
        "eviction",
        /// A request that exceeds its limit of memory or time leaves nothing behind.
        "meter",
        /// A shard without memory or disk space accepts no more data or slots.
        "room",
        /// No node holds more data and buffers than its process may.
        "process memory",
        /// A member with little memory, beside other programs or without `max-spill` makes no other evict keys, and
        /// catches up once the data fit. All members go by the smallest `max-spill`.
        "small member",
        /// The most cautious eviction policy of the members applies, even while its member is down and the others
        /// restart. With all members up, the keys that it allows are evicted.
        "policies",
    }
    "Backups, following and standbys" {
        /// A backup has every write that was acknowledged before it began.
        "backup",
        /// The archive in S3 is as complete as it claims, and catches up. If an upgraded cluster lacks an identity, its
        /// leader says so, and archives once the missing members are removed.
        "archive",
        /// A state that is recovered from the history is one that the members had at that point.
        "recovery",
        /// After the first complete copy, the target's keys are in a state that they had at the source. The tool sends
        /// no write to a managed Redis.
        "copy",
        /// A copy has every write that was acknowledged before the time that it claims.
        "age",
        /// After a cut-over, the target has every acknowledged write, and the source refuses writes.
        "cut-over",
        /// A standby answers no read before its first copy is complete.
        "incomplete-copy",
        /// A standby and its source never both take writes, except from a forced promotion until the fence, which must
        /// come.
        "promotion",
        /// Of a source and two standbys that are in contact, only the one that was promoted last is open, beside
        /// detached ones. Following the first advice of each status keeps that so, and ends all problems.
        "one-open",
        /// A promoted cluster has every acknowledged change of users.
        "promoted-users",
        /// A promoted cluster's writes have higher versions than all of its source.
        "promoted-versions",
    }
    "The node and the simulator" {
        /// What a node reports about itself is true, and every `must` in its code holds.
        "audit",
        /// A disk fails only by an injected fault, and the node reports damaged data. A running node replaces the
        /// damage that a pass over its files finds, and a pass finds none in intact files.
        "disk",
        /// Buffers stay within their limits.
        "limits",
        /// The tables in memory keep their invariants.
        "store",
        /// A node that spills answers as one that does not, and exits at a bad page. It leaks no page. With a backlog,
        /// its hot data, its readers, the wait of a turn and the reads of a checkpoint stay within bounds.
        "spill",
        /// No node panics.
        "panic",
        /// No node loops while simulated time stands still.
        "spin",
        /// The run is deterministic.
        "two runs differ",
        /// The clients finish their requests.
        "workload",
    }
}
