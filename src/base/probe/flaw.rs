//! The planted bugs that a regression case, a search, or the simulator of Raft or of shards finds.

named! {
    /// A planted bug that the table in `sim/KILLS.md` leaves out.
    Flaw {
        /// L1: a vote is sent before it is synced.
        VoteNotSynced => "vote_not_synced",
        /// A member votes for a candidate whose log is less up to date than its own.
        VotesForAnyLog => "votes_for_any_log",
        /// A member accepts entries from the leader of an earlier term.
        FollowsDeposedLeader => "follows_deposed_leader",
        /// A follower acknowledges entries that its disk lacks.
        AcksMemory => "acks_memory",
        /// A leader counts entries that its own disk lacks.
        CountsOwnMemory => "counts_own_memory",
        /// A leader commits an entry of an earlier term because a quorum has it.
        CommitsEarlierTerm => "commits_earlier_term",
        /// A follower commits entries that it has not compared with the leader's.
        CommitsUnmatched => "commits_unmatched",
        /// The voters change without joint consensus.
        SkipsJointMap => "skips_joint_map",
        /// L5: a leader gives a read index before it has committed in its term.
        ReadIndexBeforeCommit => "read_index_before_commit",
        /// L5: a leader gives a read index without confirming its leadership.
        ReadIndexUnconfirmed => "read_index_unconfirmed",
        /// L10: the answers of a recovering member count for quorums.
        MarkedCounts => "marked_counts",
        /// L10: a leader accepts a late acknowledgement from an earlier incarnation.
        OldAcksCount => "old_acks_count",
        /// L10: the `Name` entry of an earlier incarnation ends a member's recovery.
        AnyNameUnmarks => "any_name_unmarks",
        /// L10: a member's recovery ends before its `Name` entry is committed.
        UnmarksUncommitted => "unmarks_uncommitted",
        /// L11: two voters have no quorum while one of them is recovering.
        PairNeedsBoth => "pair_needs_both",
        /// L12: a disaster recovery start may choose any log, not only the most up-to-date one.
        DisasterTakesAnyLog => "disaster_takes_any_log",
        /// L12: a disaster recovery start uses the next term instead of skipping terms.
        DisasterReusesTerms => "disaster_reuses_terms",
        /// A request that exceeds a limit, or is to be run again, keeps its changes.
        HalfARequest => "half_a_request",
        /// L13: the commit index stops on a piece of a large request, so that a snapshot can begin in its middle.
        CommitsPiece => "commits_piece",
        /// L13: a piece of a large request is applied as soon as it is committed, although the rest may never come.
        AppliesPiece => "applies_piece",
        /// L14: a request that may have crashed or hung its leader is run again by the next leader.
        RetriesSuspect => "retries_suspect",
        /// L3: a key is shown as absent before its deletion is committed.
        AbsenceUncommitted => "absence_uncommitted",
        /// A follower does not tell the leader that a blocked client is gone.
        ServesTheGone => "serves_the_gone",
        /// A blocking command continues after its user was deleted or has lost the permission for it.
        ServesRevokedUser => "serves_revoked_user",
        /// A node accepts a member at a new address without having tried the old one again.
        TakesCloneForMove => "takes_clone_for_move",
        /// A node does not notice that its disk has stalled.
        StallUnnoticed => "stall_unnoticed",
        /// A leader sends an entry from its disk that a later leader had replaced.
        SendsReplacedEntry => "sends_replaced_entry",
        /// A leader serves the blocked clients of a member whose link is down.
        ServesTheSilent => "serves_the_silent",
        /// The timeout of a blocked client restarts when its request goes to a new leader.
        WaitsAnew => "waits_anew",
        /// Blocked clients are served only after the rest of the pipeline that has pushed the element.
        WakesLate => "wakes_late",
        /// A subscription is confirmed before the leader knows it.
        SubscribesAtOnce => "subscribes_at_once",
        /// A node that skips entries keeps its subscribers, and tells no client to drop its cache.
        SilentGap => "silent_gap",
        /// An invalidation overtakes the replies to earlier requests.
        InvalidatesEarly => "invalidates_early",
        /// A key stops being tracked for a client whose invalidation is suppressed, as by `NOLOOP`.
        ForgetsTheSpared => "forgets_the_spared",
        /// A leader delivers Pub/Sub messages that are not committed.
        DeliversUncommitted => "delivers_uncommitted",
        /// Pub/Sub messages that were delivered before a subscription's confirmation are delivered again after it.
        DeliversTwice => "delivers_twice",
        /// The Pub/Sub messages of a turn are delivered channel by channel instead of in order.
        DeliversByChannel => "delivers_by_channel",
        /// A subscription takes effect at a log note that is meant for an earlier incarnation of its node.
        TakesEarlierNotes => "takes_earlier_notes",
        /// A member does not resend its subscriber counts on a new link.
        CountsNotResent => "counts_not_resent",
        /// A connection that is being closed gets no more Pub/Sub messages, but still gets the reply to its
        /// UNSUBSCRIBE.
        ConfirmsOverGap => "confirms_over_gap",
        /// A read-only transaction that subscribes is run again, although the log may already have its subscription
        /// notes.
        SubscribesAgain => "subscribes_again",
        /// A node asks a new leader of another shard only for future Pub/Sub messages, not for those that it has
        /// missed.
        ListensFromNow => "listens_from_now",
        /// A node does not tell other shards which of their keys its clients read.
        TracksAcrossShards => "tracks_across_shards",
        /// A node that gives up waiting for a horizon does not ask again for the records that it has refused.
        KeepsRefusedPasses => "keeps_refused_passes",
        /// S2: `MOVED` always names the first shard, whichever shard owns the slot.
        RedirectsToFirst => "redirects_to_first",
        /// S4: a leader executes relayed writes that add data, although its shard is full.
        HostsWhenFull => "hosts_when_full",
        /// S7: a node outside the first shard fetches scripts only on a new link.
        IgnoresRounds => "ignores_rounds",
        /// S5: a shard's versions stay below those of the previous owner of its slots.
        KeepsOwnVersions => "keeps_own_versions",
        /// S5: a shard sends the snapshot of moving slots, but not the changes since.
        SendsNoTail => "sends_no_tail",
        /// S5: a shard reports that everything is sent before the release of the slots is committed.
        FinishesUncommitted => "finishes_uncommitted",
        /// S10: values lose their expiry when they move.
        MovesWithoutExpiry => "moves_without_expiry",
    }
}
