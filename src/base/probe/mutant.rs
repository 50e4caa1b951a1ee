//! The planted bugs that the simulator finds from random seeds. `sim/KILLS.md` says how soon.

named! {
    /// A planted bug.
    Mutant {
        // The strong databases. The rules L1 to L12 are those of `docs/protocol.md`.
        /// L2: a deposed leader keeps the changes that were not committed.
        NoUndo => "no_undo",
        /// L3: a leader shows changes that are not committed.
        ShowsUncommitted => "shows_uncommitted",
        /// L4: a leader answers a read without confirming its leadership.
        LeaderUnconfirmed => "leader_unconfirmed",
        /// L5: a follower answers a read without a read index.
        ReadsWithoutIndex => "reads_without_index",
        /// L6: a leader executes forwarded requests again when they are resent on a new link.
        ForwardedTwice => "forwarded_twice",
        /// L6: a node mistakes the replies to requests of its earlier incarnation for its own.
        TakesEarlierReplies => "takes_earlier_replies",
        /// L7: requests are run again as soon as there is a later term.
        RetriesUncommitted => "retries_uncommitted",
        /// L7: requests are run again although a snapshot may contain their changes.
        RetriesHidden => "retries_hidden",
        /// A transaction depends only on the first of the keys that it watches.
        WatchesOneKey => "watches_one_key",
        // Collections, and the clients that block on them.
        /// Undo leaves the edits of a large collection in place.
        EditNotUndone => "edit_not_undone",
        /// A checkpoint or snapshot contains edits of a large collection that were made after it was taken.
        ImageSeesEdits => "image_sees_edits",
        /// A node that has lost its leader tells a blocked client that nothing was popped for it.
        WaitEndedAlone => "wait_ended_alone",
        /// The client that blocked last is served first.
        ServesTheLast => "serves_the_last",
        /// A node does not resend the requests of its blocked clients on a new link to the leader.
        WaitsNotResent => "waits_not_resent",
        // Members that lost data, and disaster recovery starts.
        /// A node whose data is gone votes at once.
        VotesAtOnce => "votes_at_once",
        /// A node recovers from one member too few.
        RecoversFromFew => "recovers_from_few",
        /// What a member acknowledged before it lost its data still counts.
        NoIncarnationCheck => "no_incarnation_check",
        /// A leader imports its own pre-Raft database 0 without merging those of other members.
        OldTableOfOne => "old_table_of_one",
        /// A cluster is bootstrapped with a member that was restored from a backup, as if all members had its data.
        RestoredCountsAsNew => "restored_counts_as_new",
        // Database 1.
        /// An operation of the quorum database asks one member fewer than a majority.
        QuorumReadOne => "quorum_read_one",
        /// A read of the quorum database is answered before a majority has the value that it returns.
        QuorumReadNoWriteBack => "quorum_read_no_write_back",
        // Versions, streams and repair.
        /// The last record to arrive wins, whatever its version.
        MergeByArrival => "merge_by_arrival",
        /// A version comes from the wall clock alone, ignoring the versions that the node has seen.
        VersionIgnoresSeen => "stamp_ignores_seen",
        /// A node trusts its own clock, whatever those of the others show.
        ClockTrusted => "clock_trusted",
        /// A node sends versions to its peers without first making an upper bound on them durable.
        BoundNotAhead => "bound_not_ahead",
        /// A new connection resumes after what was sent, not after what was acknowledged.
        NoResend => "no_resend",
        /// Repair leaves out the first differing slot of each span.
        RepairSkipsSlot => "repair_skips_slot",
        // Deletions and flushes.
        /// Tombstones are removed though one member may not have seen them.
        WatermarkMajority => "floor_majority",
        /// An expired value is removed though another node's clock may be behind.
        ExpiredAtOnce => "expired_at_once",
        /// A node returns an expired value from its own replica.
        ExpiredCopyShown => "expired_copy_shown",
        // The log.
        /// What is written is acknowledged, to clients and peers, before it is durable.
        AckBeforeSync => "ack_before_sync",
        /// A read returns data that is not durable.
        ReadBeforeSync => "read_before_sync",
        /// The directory is not synced after a new segment is created.
        NoNamesSync => "no_names_sync",
        /// A damaged frame that was synced is mistaken for the torn end of the log.
        DamageAsTail => "damage_as_tail",
        /// A log that is shorter than it was counts as complete.
        CutNotSeen => "cut_not_seen",
        /// A node ignores its peers' evidence that its log was truncated.
        PeersNotHeard => "peers_not_heard",
        // Clients and their replies.
        /// A reply that is ready overtakes an earlier one that is not.
        RepliesSwapped => "replies_swapped",
        /// A backup of a running cluster uses the data of only one node.
        BackupOfOne => "backup_of_one",
        /// A SCAN resumes at its old position although the table has moved its records.
        ScanSkips => "scan_skips",
        /// WAIT counts nodes that were sent the writes but have not acknowledged them.
        WaitCountsSent => "wait_counts_sent",
        /// A leader that shuts down does not transfer its leadership.
        StopsWithoutTransfer => "stops_without_handover",
        /// The buffers of a disconnected client count against the limit forever.
        BuffersKept => "buffers_kept",
        /// A link may act as a member's although it has not authenticated as one.
        UnprovedAccepted => "unproved_accepted",
        /// Changes of users that were made on other nodes take effect only after a restart.
        UsersNotReread => "users_not_reread",
        /// An overloaded node does not read the first message of a new link.
        HelloNotRead => "hello_not_read",
    }
}
