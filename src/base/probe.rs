//! Hooks and planted bugs, for the simulator.
//!
//! A hook counts how often a rare point is reached, so that the simulator can place a fault just
//! there, and can tell when a batch of runs never reaches anything interesting. A mutant is a
//! planted bug: with it the simulator's oracles must fail, otherwise they could not be trusted when
//! they pass. Both exist only with the features `hooks` and `mutants`. Without them a probe is an
//! empty function or a constant, and costs nothing. Their state is per thread, because a simulated
//! cluster runs on one thread.

pub mod claims;

/// Declares an enum whose variants have a name and a description.
macro_rules! named {
    ($(#[$meta:meta])* $name:ident {
        $($(#[doc = $doc:literal])+ $variant:ident => $text:literal,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $($(#[doc = $doc])+ $variant,)* }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in cases and on the command line.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// The description, which is the variant's documentation.
            pub const fn what(self) -> &'static str {
                match self { $(Self::$variant => concat!($($doc),+).trim_ascii_start(),)* }
            }

            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name() == name)
            }
        }
    };
}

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

named! {
    /// A planted bug that the tests of its own crate find, or a regression case. The kill table leaves it out.
    Flaw {
        /// L1: a vote is told before it is synced.
        VoteNotSynced => "vote_not_synced",
        /// A member votes for a candidate whose log is less up to date than its own.
        VotesForAnyLog => "votes_for_any_log",
        /// A member takes the entries of a leader of an earlier term.
        FollowsDeposedLeader => "follows_deposed_leader",
        /// A follower acknowledges entries that its disk lacks.
        AcksMemory => "acks_memory",
        /// A leader counts entries that its own disk lacks.
        CountsOwnMemory => "counts_own_memory",
        /// A leader commits an entry of an earlier term because a quorum has it.
        CommitsEarlierTerm => "commits_earlier_term",
        /// A follower commits entries that it has not compared with the leader's.
        CommitsUnmatched => "commits_unmatched",
        /// The voters change without a joint map.
        SkipsJointMap => "skips_joint_map",
        /// L5: a leader gives a read index before it has committed in its term.
        ReadIndexBeforeCommit => "read_index_before_commit",
        /// L5: a leader gives a read index without being confirmed.
        ReadIndexUnconfirmed => "read_index_unconfirmed",
        /// L10: the answers of a marked member count.
        MarkedCounts => "marked_counts",
        /// L10: a leader takes a late acknowledgement of an earlier incarnation.
        OldAcksCount => "old_acks_count",
        /// L10: a mark goes with the name of an earlier incarnation.
        AnyNameUnmarks => "any_name_unmarks",
        /// L10: a mark goes before the name is committed.
        UnmarksUncommitted => "unmarks_uncommitted",
        /// L11: of two voters both must be unmarked.
        PairNeedsBoth => "pair_needs_both",
        /// L12: a disaster recovery start goes on from any log.
        DisasterTakesAnyLog => "disaster_takes_any_log",
        /// L12: a disaster recovery start goes on in the next term.
        DisasterReusesTerms => "disaster_reuses_terms",
        /// A request that passes a limit, or is to be run again, keeps its changes.
        HalfARequest => "half_a_request",
        /// L8: a request joins a batch that is under way.
        JoinsAttempt => "joins_attempt",
        /// A transaction takes effect whatever became of what it watches.
        WatchIgnored => "watch_not_checked",
        /// An image shows keys as they are when it comes to them.
        FuzzyImage => "fuzzy_image",
        /// L3: a key is shown as absent before its deletion is committed.
        AbsenceUncommitted => "absence_uncommitted",
        /// L9: each member hides expired keys by its own clock.
        ExpiresUnlogged => "expires_unlogged",
        /// A follower does not tell the leader that a waiting client is gone.
        ServesTheGone => "serves_the_gone",
        /// A leader serves the waits of a member whose link is down.
        ServesTheSilent => "serves_the_silent",
        /// A wait that goes to a new leader gets its whole time again.
        WaitsAnew => "waits_anew",
        /// Waits are served only after the rest of the pipeline that has pushed.
        WakesLate => "wakes_late",
        /// A subscription is confirmed before the leader knows it.
        SubscribesAtOnce => "subscribes_at_once",
        /// A node that skips entries keeps its subscribers, and tells no client to drop its cache.
        SilentGap => "silent_gap",
        /// An invalidation overtakes the replies to earlier requests.
        InvalidatesEarly => "invalidates_early",
        /// A key is no longer tracked for a client that is spared its invalidation.
        ForgetsTheSpared => "forgets_the_spared",
        /// A leader hands out messages that are not committed.
        DeliversUncommitted => "delivers_uncommitted",
        /// Messages that were handed out before a confirmation are handed out again behind it.
        DeliversTwice => "delivers_twice",
        /// The messages of a turn are handed out channel by channel.
        DeliversByChannel => "delivers_by_channel",
        /// A subscription takes effect at a note that is meant for an earlier incarnation of its node.
        TakesEarlierNotes => "takes_earlier_notes",
        /// A member does not tell its counts of subscribers again on a new link.
        CountsNotResent => "counts_not_resent",
        /// A connection that is being closed gets no more messages, but the answer to its UNSUBSCRIBE.
        ConfirmsOverGap => "confirms_over_gap",
        /// A transaction that subscribes and only reads is run again, although the log may have its notes.
        SubscribesAgain => "subscribes_again",
        /// A transaction subscribes at the notes of an earlier one, whose connection had the same number.
        TakesEarlierPlaces => "takes_earlier_places",
        /// A leader feeds other shards the messages of entries that are not committed.
        FeedsUncommitted => "feeds_uncommitted",
        /// A node asks a new leader of another shard only for the messages from now on.
        ListensFromNow => "listens_from_now",
        /// A leader that no longer has some messages does not say so.
        HidesFeedGap => "hides_feed_gap",
        /// A subscription is confirmed before the other shards have heard of it.
        ConfirmsByOwnLog => "confirms_by_own_log",
        /// The messages of a shard that counts a subscription are handed out before that is confirmed.
        PassesUnconfirmed => "passes_unconfirmed",
        /// A leader sends no more messages of a channel once it hears of UNSUBSCRIBE, not even earlier ones.
        UnsubscribesEarly => "unsubscribes_early",
        /// The messages of a slot's new owner don't wait for those of the last one.
        OvertakesLastOwner => "overtakes_last_owner",
        /// A node stops listening to a removed shard before it has all its messages.
        DropsLastMessages => "drops_last_messages",
        /// A node keeps its subscribers although it alone can't reach a shard.
        StaysCutOff => "stays_cut_off",
        /// A client of the main port goes on tracking keys when the second shard is added.
        TracksAcrossShards => "tracks_across_shards",
        /// Clients that cache keys are not told that slots are released.
        CachesReleased => "caches_released",
        /// Such a client is not told to drop what another shard has answered.
        TrustsRelayedReads => "trusts_relayed_reads",
        /// WAIT counts the members of this shard for writes that went to another one.
        WaitIgnoresRelayed => "wait_ignores_relayed",
        /// A node that gives up a horizon does not ask again for the records that it has refused.
        KeepsRefusedPasses => "keeps_refused_passes",
        /// S1: a shard serves slots that it has released.
        ServesReleased => "serves_released",
        /// S1: a shard flushes slots that it has released.
        FlushesReleased => "flushes_released",
        /// S1: it flushes slots that it was not asked for.
        FlushesUnasked => "flushes_unasked",
        /// S2: a leader tells others of owners that it has not committed.
        TellsUncommittedOwners => "tells_uncommitted_owners",
        /// S2: a node believes the owners that it has heard last, whatever their epochs.
        BelievesLastHint => "believes_last_hint",
        /// S3: a shard is taken off the plan while another one goes by an earlier plan.
        ForgetsShardEarly => "forgets_shard_early",
        /// S3: it is taken off while another one waits for its word that slots have arrived.
        ForgetsAwaitedShard => "forgets_awaited_shard",
        /// S6: a round begins while batches of the last one are out.
        OverlapsRounds => "overlaps_rounds",
        /// S6: a shard goes on behind a request that it has refused.
        PassesRefused => "passes_refused",
        /// S4: a leader still takes what comes on an earlier link of a guest.
        KeepsEarlierLink => "keeps_earlier_link",
        /// S4: a leader says that relayed writes were not carried out, although they were.
        ForgetsReceipts => "forgets_receipts",
        /// S4: it says so although it may lack their receipt.
        TrustsMissingReceipts => "trusts_missing_receipts",
        /// S4: it says what became of them before it has committed its log.
        AnswersInquiryEarly => "answers_inquiry_early",
        /// S4: it answers a relayed read without being confirmed.
        RelaysUnconfirmed => "relays_unconfirmed",
        /// S7: a new leader of the first shard logs a user that an earlier one has deleted.
        RevivesUsers => "revives_users",
        /// S7: a node takes an older roster from a member of its shard.
        TakesOlderRoster => "takes_older_roster",
        /// S7: a shard gets slots before all its members have the users.
        JoinsWithoutUsers => "joins_without_users",
        /// S7: connections stay that the rules of the empty cluster have let in.
        KeepsOldLogins => "keeps_old_logins",
        /// S7: a node that starts lets clients in before it has asked the first shard for the users.
        StartsWithOldUsers => "starts_with_old_users",
        /// S7: a flush that a node hears of late takes a script that was loaded there since.
        FlushesLaterLoad => "flushes_later_load",
        /// S5: a shard imports slots without deleting what it has of them.
        ImportsOverLeftovers => "imports_over_leftovers",
        /// S5: it imports slots in an epoch that it has reached already.
        ImportsOverOwned => "imports_over_owned",
        /// S5: it takes slots back before it has dropped them.
        ImportsOverReleased => "imports_over_released",
        /// S5: it goes on importing after a flush has taken a part of the keys.
        ImportsOverFlush => "imports_over_flush",
        /// S5: it takes the keys that it imports for leftovers.
        ClearsArriving => "clears_arriving",
        /// S5: its versions stay below those of the last owner.
        KeepsOwnVersions => "keeps_own_versions",
        /// S5: it takes a key that is absent from a slot that arrived for one that was never written.
        WatchesOverMoves => "watches_over_moves",
        /// S5: with `--fsync everysec` a layout counts before it is synced.
        LayoutNotSynced => "layout_not_synced",
        /// S5: it says that it owns slots before that is committed.
        SaysOwnedEarly => "says_owned_early",
        /// S5: a shard sends the keys of slots, but not the changes since.
        SendsNoTail => "sends_no_tail",
        /// S5: it goes on sending keys that it has flushed.
        MovesOverFlush => "moves_over_flush",
        /// S5: it says that all is sent before the release is committed.
        FinishesUncommitted => "finishes_uncommitted",
        /// S8: a member serves databases 1 and 2 for slots that are leaving.
        ServesFrozen => "serves_frozen",
        /// S8: an empty node does not believe its peers that there are shards.
        IgnoresShardsOfPeers => "ignores_shards_of_peers",
        /// S9: an operation for this node's shard overtakes earlier ones of its client.
        OvertakesErrands => "overtakes_errands",
        /// S9: a host carries out relayed writes however late they come.
        HostsLate => "hosts_late",
        /// S9: a relayed write is in doubt as soon as its link is lost.
        DoubtsEarly => "doubts_early",
        /// S9: a host gives versions below those that the guest has got from its peers.
        IgnoresClockOfGuest => "ignores_clock_of_guest",
        /// S10: a member tells its digest before its disk has that the move is committed.
        ForgetsFrozen => "forgets_frozen",
        /// S10: it tells it while operations of database 1 are in progress.
        TellsUndrained => "tells_undrained",
        /// S10: it tells it before its peers have its stream.
        TellsBeforeStreams => "tells_before_streams",
        /// S10: a leader does not wait for the digests of all members.
        MovesWithoutAll => "moves_without_all",
        /// S10: it says that its members have the values as soon as it has written them.
        TakesUnchecked => "takes_unchecked",
        /// S10: a new leader ends an open move by giving the slots away.
        GivesUnready => "gives_unready",
        /// S10: a shard keeps the keys of slots that have left it.
        KeepsLeftovers => "keeps_leftovers",
        /// S10: a member flushes a database while slots move.
        FlushesMoving => "flushes_moving",
    }
}

/// Counts that this point was reached.
#[cfg(not(feature = "hooks"))]
#[inline]
pub const fn reached(_hook: Hook) {}

/// Whether this bug is planted.
#[cfg(not(feature = "mutants"))]
#[inline]
pub const fn planted(_mutant: Mutant) -> bool {
    false
}

/// Whether this flaw is planted.
#[cfg(not(feature = "mutants"))]
#[inline]
#[must_use]
pub const fn flawed(_flaw: Flaw) -> bool {
    false
}

#[cfg(feature = "hooks")]
pub use hooks::{Passed, reached, take_reached};

#[cfg(feature = "mutants")]
pub use mutants::{flawed, plant, plant_flaw, planted};

#[cfg(feature = "hooks")]
mod hooks;

#[cfg(feature = "mutants")]
mod mutants {
    use super::{Flaw, Mutant};
    use std::cell::Cell;

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
        static FLAW: Cell<Option<Flaw>> = const { Cell::new(None) };
    }

    pub fn planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }

    /// Plants one bug on this thread, and removes any other.
    pub fn plant(mutant: Option<Mutant>) {
        PLANTED.set(mutant);
    }

    #[must_use]
    pub fn flawed(flaw: Flaw) -> bool {
        FLAW.get() == Some(flaw)
    }

    /// The same for a flaw.
    pub fn plant_flaw(flaw: Option<Flaw>) {
        FLAW.set(flaw);
    }
}

#[cfg(test)]
mod tests {
    use super::{Hook, Mutant};

    #[test]
    fn names_name_one_each() {
        for hook in Hook::ALL {
            assert_eq!(Hook::named(hook.name()), Some(*hook));
        }
        for mutant in Mutant::ALL {
            assert_eq!(Mutant::named(mutant.name()), Some(*mutant));
        }
        assert_eq!(Hook::named("nowhere"), None);
    }
}
