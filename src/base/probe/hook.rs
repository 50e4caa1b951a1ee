//! The rare points that the simulator counts, and at which it places faults.

named! {
    /// A point that a node may reach.
    Hook {
        /// A node acknowledges a position of a stream.
        AckSent => "ack_sent",
        /// A node refused a record because its key was deleted, by the GC watermark.
        BelowWatermarkRefused => "below_floor_refused",
        /// A live link has more unacknowledged bytes than its limit.
        Behind => "behind",
        /// Members refused a pre-vote because they hear a leader.
        PreVoteRefused => "canvass_denied",
        /// A node asks for a pre-vote.
        PreVoteSent => "canvassed",
        /// A node's clock differs from those of the others, and stays so.
        ClockWrong => "clock_wrong",
        /// A node that was behind the horizon has caught up.
        CaughtUp => "caught_up",
        /// A checkpoint begins with a new segment.
        CheckpointBegun => "checkpoint_begun",
        /// The requests of a client wait because it does not read.
        ClientPaused => "client_paused",
        /// A majority has accepted a leader's write.
        Committed => "committed",
        /// A node merges the data of all members for a disaster recovery start.
        DisasterStartBegun => "cold_start_begun",
        /// A node votes after a disaster recovery start.
        DisasterStartEnded => "cold_started",
        /// Repair brought a record.
        CopyTaken => "copy_taken",
        /// A node that may lack something removed a record that a peer knows to be deleted.
        DeletedRemoved => "dead_dropped",
        /// A candidate has won.
        Elected => "elected",
        /// A leader found that a value has expired.
        ExpiredByLeader => "expired_by_leader",
        /// The rest of an expired value was removed, by the GC watermark.
        ExpiredRemoved => "expired_removed",
        /// An expired value was freed, except for its version and expiry.
        ExpiredDropped => "expired_dropped",
        /// A node hears of a horizon that was raised without it.
        FellBehind => "fell_behind",
        /// A follower answered a read after a read index.
        FollowerRead => "fast_read",
        /// A node without a GC watermark begins to take over that of another one.
        WatermarkDonorFound => "floor_donor_found",
        /// A GC watermark rose, so that something can be removed.
        WatermarkRaised => "floor_raised",
        /// A node without a GC watermark has one again.
        WatermarkTaken => "floor_taken",
        /// A flush came from a peer.
        FlushTaken => "flush_taken",
        /// The cluster has formed.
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
        /// A node adopts a map of the members.
        MapAdopted => "map_adopted",
        /// A node finds that a map is committed.
        MapChosen => "map_chosen",
        /// A node adopts a joint map.
        MapJoint => "map_joint",
        /// A leader appends a map.
        MapProposed => "map_proposed",
        /// A node adopts the map of a rescue.
        MapRescued => "map_rescued",
        /// A link was refused because it did not prove that it is a member's.
        MemberRefused => "member_refused",
        /// A request found no leader in time.
        NotWritten => "not_written",
        /// Repair offers the versions of a page.
        OfferSent => "offer_sent",
        /// A peer remembers more of a node than its directory has.
        OlderThanRemembered => "older_than_remembered",
        /// A node of another cluster has taken a node for one of its members.
        ForeignMet => "foreign_met",
        /// A node has found that it is a copy of a member.
        CopyStoodAside => "copy_stood_aside",
        /// A link to an earlier incarnation of a peer was closed, because a new one is known.
        OutdatedClosed => "outdated_closed",
        /// A link was closed because nothing was heard on it.
        PeerSilent => "peer_silent",
        /// A write of database 1 got its version.
        QuorumAssigned => "quorum_assigned",
        /// A read in database 1 asks for a record that is missing here.
        QuorumFetched => "quorum_fetched",
        /// A majority has what an operation in database 1 shows.
        QuorumLanded => "quorum_landed",
        /// An operation in database 1 waits, because others transfer too much.
        QuorumQueued => "quorum_queued",
        /// A member that showed an older version gets the record that a read in database 1 shows.
        QuorumWrittenBack => "quorum_written_back",
        /// A read waits until the last change of its key is durable.
        ReadHeld => "read_held",
        /// A node showed its records to a client that copies the cluster.
        RecordsShown => "records_shown",
        /// A node has recovered.
        Recovered => "recovered",
        /// A node that may have lost something asks the others.
        RecoveryBegun => "recovery_begun",
        /// A node learns that an earlier incarnation of a member is over.
        RecoveryLearnt => "recovery_learnt",
        /// A node begins its part in a round that raises the horizon.
        RoundJoined => "round_joined",
        /// A node waits for the outcome of such a round.
        RoundPrepared => "round_prepared",
        /// It takes a record that the coordinator of that round may refuse.
        RoundContested => "round_contested",
        /// Requests that were not logged in an earlier term begin again.
        RunAgain => "run_again",
        /// A follower begins to load the leader's snapshot.
        SnapshotBegun => "snapshot_begun",
        /// Its disk has that snapshot.
        SnapshotInstalled => "snapshot_installed",
        /// A leader has read entries from its disk for a follower that is far behind.
        EntriesRead => "entries_read",
        /// A candidate asks for votes.
        Stood => "prepare_sent",
        /// A vote is sent.
        VoteSent => "promise_sent",
        /// A new session began with a peer.
        SessionBegun => "session_begun",
        /// A session went on over a new link, with frames to send again.
        SessionResumed => "session_resumed",
        /// A leader was deposed.
        SteppedDown => "stepped_down",
        /// A tombstone was removed, by the GC watermark.
        TombstoneRemoved => "tombstone_removed",
        /// A tombstone got its version.
        TombstoneAssigned => "tombstone_stamped",
        /// A leader asks another member to stand.
        TransferSent => "transfer_sent",
        /// A node saves a write that it removes, and that perhaps no other member had.
        UnmergedSaved => "unmerged_saved",
        /// A request begins to wait for a key, at the leader.
        WaitBegun => "wait_begun",
        /// The leader has served a wait, or found that its time is over.
        WaitEnded => "wait_ended",
        /// A repair pass was completed.
        RepairPassCompleted => "walk_completed",
        /// A repair pass ended with its link.
        RepairPassCut => "walk_cut",
    }
}
