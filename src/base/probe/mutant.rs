//! The planted bugs that the simulator finds from random seeds. `sim/KILLS.md` says how soon.

named! {
    /// A planted bug.
    Mutant {
        // The strong databases. The rules L1 to L12 are those of `docs/protocol.md`.
        /// L2: a deposed leader keeps the changes that were not committed.
        NoUndo => "no_undo",
        /// L3: a leader shows changes that are not committed.
        ShowsUncommitted => "shows_uncommitted",
        /// L4: a leader answers a read without being confirmed.
        LeaderUnconfirmed => "leader_unconfirmed",
        /// L5: a follower answers a read without a read index.
        ReadsWithoutIndex => "reads_without_index",
        /// L6: a leader carries out forwarded requests again that come again on a new link.
        ForwardedTwice => "forwarded_twice",
        /// L6: a node takes the replies to requests of its earlier incarnation for its own.
        TakesEarlierReplies => "takes_earlier_replies",
        /// L7: requests are run again as soon as there is a later term.
        RetriesUncommitted => "retries_uncommitted",
        /// L7: requests are run again although a snapshot may have them.
        RetriesHidden => "retries_hidden",
        /// A transaction depends only on the first of the keys that it watches.
        WatchesOneKey => "watches_one_key",
        // Collections, and clients that wait for them.
        /// Undo leaves the edits of a large collection in place.
        EditNotUndone => "edit_not_undone",
        /// A checkpoint or snapshot has edits of a large collection that came after its moment.
        ImageSeesEdits => "image_sees_edits",
        /// A node that has lost its leader tells a waiting client that nothing was taken for it.
        WaitEndedAlone => "wait_ended_alone",
        /// The wait that began last is served first.
        ServesTheLast => "serves_the_last",
        /// A node does not send its waits again on a new link to the leader.
        WaitsNotResent => "waits_not_resent",
        // Members that lost data, and disaster recovery starts.
        /// A node whose data is gone votes at once.
        VotesAtOnce => "votes_at_once",
        /// A node recovers from one member too few.
        RecoversFromFew => "recovers_from_few",
        /// What a member acknowledged before it lost its data still counts.
        NoIncarnationCheck => "no_incarnation_check",
        /// A leader appends its own old table without merging those of other members.
        OldTableOfOne => "old_table_of_one",
        /// A cluster forms with a member that was restored from a backup as if all had its data.
        RestoredCountsAsNew => "restored_counts_as_new",
        // Database 1.
        /// An operation of the quorum database asks a majority less one.
        QuorumReadOne => "quorum_read_one",
        /// A read of the quorum database is answered before a majority has what it shows.
        QuorumReadNoWriteBack => "quorum_read_no_write_back",
        // Versions, streams and repair.
        /// The last record to arrive wins, whatever its version.
        MergeByArrival => "merge_by_arrival",
        /// A version comes from the wall clock alone, not from what was seen.
        VersionIgnoresSeen => "stamp_ignores_seen",
        /// A node goes by its own clock, whatever those of the others show.
        ClockTrusted => "clock_trusted",
        /// No bound is made durable ahead of the versions that peers are sent.
        BoundNotAhead => "bound_not_ahead",
        /// A new connection goes on after what was sent, not after what was acknowledged.
        NoResend => "no_resend",
        /// Repair leaves out the first differing slot of each span.
        RepairSkipsSlot => "repair_skips_slot",
        // Deletions and flushes.
        /// Tombstones are removed though one member may not have seen them.
        WatermarkMajority => "floor_majority",
        /// An expired value is removed though another node's clock may be behind.
        ExpiredAtOnce => "expired_at_once",
        /// A node shows an expired value of its copy.
        ExpiredCopyShown => "expired_copy_shown",
        // The log.
        /// What is written is acknowledged, to clients and peers, before it is durable.
        AckBeforeSync => "ack_before_sync",
        /// A reader is shown what is not durable.
        ReadBeforeSync => "read_before_sync",
        /// The names of new segments are not synced.
        NoNamesSync => "no_names_sync",
        /// A damaged frame that was synced is taken for the torn end of the log.
        DamageAsTail => "damage_as_tail",
        /// A log that is shorter than it was counts as whole.
        CutNotSeen => "cut_not_seen",
        /// What peers remember of a log that was cut is not heeded.
        PeersNotHeard => "peers_not_heard",
        // Clients, and what a node owes them.
        /// A reply that is known overtakes an earlier one that is not.
        RepliesSwapped => "replies_swapped",
        /// A backup of a running cluster is content with the copy of one node.
        BackupOfOne => "backup_of_one",
        /// A SCAN goes on at its place though the table has moved its records.
        ScanSkips => "scan_skips",
        /// WAIT counts nodes that were sent what was written and have not acknowledged it.
        WaitCountsSent => "wait_counts_sent",
        /// A node that stops goes on leading until it is gone.
        StopsWithoutTransfer => "stops_without_handover",
        /// The buffers of a client that is gone count for ever.
        BuffersKept => "buffers_kept",
        /// A link may speak as a member's though it has not proved that it is one.
        UnprovedAccepted => "unproved_accepted",
        /// What other nodes have changed of users takes effect only after a restart.
        UsersNotReread => "users_not_reread",
        /// A node that has enough to do does not read what a new link says first.
        HelloNotRead => "hello_not_read",
    }
}
