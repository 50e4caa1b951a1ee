//! The rare points in the code that the simulator counts, and at which it injects faults.

named! {
    /// A point in the code that a node may reach.
    Hook {
        /// A node acknowledges a position of a stream.
        AckSent => "ack_sent",
        /// A node refused a record because the GC watermark shows that its key was deleted.
        BelowWatermarkRefused => "below_floor_refused",
        /// A live link has more unacknowledged bytes than its limit.
        Behind => "behind",
        /// Members refused a pre-vote because they have a live leader.
        PreVoteRefused => "canvass_denied",
        /// A node asks for a pre-vote.
        PreVoteSent => "canvassed",
        /// A node's clock persistently differs from those of the others.
        ClockWrong => "clock_wrong",
        /// A node that was behind the horizon has caught up.
        CaughtUp => "caught_up",
        /// A checkpoint begins with a new segment.
        CheckpointBegun => "checkpoint_begun",
        /// A batch of the log waits for a checkpoint that is behind.
        CheckpointBehind => "checkpoint_behind",
        /// The requests of a client are paused because it does not read its replies.
        ClientPaused => "client_paused",
        /// A majority has accepted a leader's write.
        Committed => "committed",
        /// A node merges the data of all members for a disaster recovery start.
        DisasterStartBegun => "cold_start_begun",
        /// A node votes after a disaster recovery start.
        DisasterStartEnded => "cold_started",
        /// A node received a record through repair.
        CopyTaken => "copy_taken",
        /// A node that may have missed deletions removed a record that a peer knows to be deleted.
        DeletedRemoved => "dead_dropped",
        /// A candidate has won an election.
        Elected => "elected",
        /// A leader found that a value has expired.
        ExpiredByLeader => "expired_by_leader",
        /// The tombstone of an expired value was removed, because the GC watermark has passed it.
        ExpiredRemoved => "expired_removed",
        /// An expired value was freed, except for its version and expiry.
        ExpiredDropped => "expired_dropped",
        /// A node learns of a horizon that was raised without it.
        FellBehind => "fell_behind",
        /// A follower answered a read after a read index.
        FollowerRead => "fast_read",
        /// A node without a GC watermark starts to take over that of another node.
        WatermarkDonorFound => "floor_donor_found",
        /// A GC watermark rose, so that something can be removed.
        WatermarkRaised => "floor_raised",
        /// A node without a GC watermark has one again.
        WatermarkTaken => "floor_taken",
        /// A flush came from a peer.
        FlushTaken => "flush_taken",
        /// The cluster was bootstrapped.
        Formed => "formed",
        /// A request is forwarded to the leader.
        Forwarded => "forwarded",
        /// A forwarded request came to the leader.
        ForwardTaken => "forward_taken",
        /// A part of a frame arrived.
        FrameHeld => "frame_held",
        /// A coordinator raises the horizon.
        HorizonRaised => "horizon_raised",
        /// A write is in doubt.
        InDoubt => "in_doubt",
        /// A search has paused.
        SearchPaused => "search_paused",
        /// A follower answered a read under its own lease.
        LeasedRead => "leased_read",
        /// A node adopts a configuration.
        ConfigurationAdopted => "map_adopted",
        /// A node finds that a configuration is committed.
        ConfigurationChosen => "map_chosen",
        /// A node adopts a joint configuration.
        ConfigurationJoint => "map_joint",
        /// A leader appends a configuration.
        ConfigurationProposed => "map_proposed",
        /// A node adopts the configuration of a rescue.
        ConfigurationRescued => "map_rescued",
        /// A link was refused because it did not authenticate as a member.
        MemberRefused => "member_refused",
        /// A request found no leader in time.
        NotWritten => "not_written",
        /// Repair offers the versions of a page.
        OfferSent => "offer_sent",
        /// A peer remembers a later state of a node than that node's directory has.
        OlderThanRemembered => "older_than_remembered",
        /// A node of another cluster has mistaken a node for one of its members.
        ForeignMet => "foreign_met",
        /// A node has found that its directory is a clone of another member's.
        CopyStoodAside => "copy_stood_aside",
        /// A link to an earlier incarnation of a peer was closed, because a new one is known.
        OutdatedClosed => "outdated_closed",
        /// A link was closed because nothing was received on it.
        PeerSilent => "peer_silent",
        /// A write of the quorum database got its version.
        QuorumAssigned => "quorum_assigned",
        /// A read in the quorum database asks for a record that is missing here.
        QuorumFetched => "quorum_fetched",
        /// The record that an operation in the quorum database reads or writes has reached a majority.
        QuorumLanded => "quorum_landed",
        /// An operation in the quorum database waits, because other operations transfer too many bytes.
        QuorumQueued => "quorum_queued",
        /// A read in the quorum database writes its record back to a member that had an older version.
        QuorumWrittenBack => "quorum_written_back",
        /// A read waits until the last change of its key is durable.
        ReadHeld => "read_held",
        /// A node sent a page of its records to a client that copies the cluster's data.
        RecordsShown => "records_shown",
        /// A node has recovered.
        Recovered => "recovered",
        /// A node that may have lost data starts its recovery from the others.
        RecoveryBegun => "recovery_begun",
        /// A node learns that an earlier incarnation of a member has ended.
        RecoveryLearnt => "recovery_learnt",
        /// A node begins its part in a round that raises the horizon.
        RoundJoined => "round_joined",
        /// A node waits for the outcome of a round that raises the horizon.
        RoundPrepared => "round_prepared",
        /// A node accepts a record that the coordinator of a horizon round may refuse.
        RoundContested => "round_contested",
        /// Requests that were not logged in an earlier term are run again.
        RunAgain => "run_again",
        /// A follower begins to load the leader's snapshot.
        SnapshotBegun => "snapshot_begun",
        /// A follower has durably installed the leader's snapshot.
        SnapshotInstalled => "snapshot_installed",
        /// A leader has read entries from its disk for a follower that is far behind.
        EntriesRead => "entries_read",
        /// A member has continued its log with entries that damage had cut off.
        EntriesMerged => "entries_merged",
        /// A candidate asks for votes.
        Stood => "prepare_sent",
        /// A vote is sent.
        VoteSent => "promise_sent",
        /// A new session began with a peer.
        SessionBegun => "session_begun",
        /// A session resumed on a new link, with frames to resend.
        SessionResumed => "session_resumed",
        /// A leader was deposed.
        SteppedDown => "stepped_down",
        /// A tombstone was removed, because the GC watermark has passed it.
        TombstoneRemoved => "tombstone_removed",
        /// A tombstone got its version.
        TombstoneAssigned => "tombstone_stamped",
        /// A leader asks another member to start an election, to transfer the leadership.
        TransferSent => "transfer_sent",
        /// A node saves a write to a file before removing it, because perhaps no other member had it.
        UnmergedSaved => "unmerged_saved",
        /// A request blocks on a key, at the leader.
        WaitBegun => "wait_begun",
        /// The leader has served a blocked client, or found that it has timed out.
        WaitEnded => "wait_ended",
        /// A repair pass was completed.
        RepairPassCompleted => "walk_completed",
        /// A repair pass was aborted because its link closed.
        RepairPassCut => "walk_cut",
    }
}
