//! The planted bugs. A simulator, a search or a scripted test must find each.

named! {
    /// A planted bug.
    Mutant {
        // The strong databases. The rules with names like L1 are those of `docs/internals`.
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
        SnapshotSeesEdits => "image_sees_edits",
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
        // The quorum database.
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
        /// A repair pass skips the first differing slot in each range of slots that it compares.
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
        /// The order of SCAN depends on the layout of a node's table.
        ScanSkips => "scan_skips",
        /// WAIT counts nodes that were sent the writes but have not acknowledged them.
        WaitCountsSent => "wait_counts_sent",
        /// A leader that shuts down does not transfer its leadership.
        StopsWithoutTransfer => "stops_without_handover",
        /// The buffers of a disconnected client count against the limit forever.
        BuffersKept => "buffers_kept",
        /// A link may act as a member's although it has not authenticated as one.
        UnprovedAccepted => "unproved_accepted",
        /// Changes of users that were made on other nodes have no effect.
        UsersNotReread => "users_not_reread",
        /// An overloaded node does not read the first message of a new link.
        HelloNotRead => "hello_not_read",
        // The kill table ends here. The crate `raft`: its own simulator finds these.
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
        SkipsJointConsensus => "skips_joint_map",
        /// L5: a leader gives a read index before it has committed in its term.
        ReadIndexBeforeCommit => "read_index_before_commit",
        /// L5: a leader gives a read index without confirming its leadership.
        ReadIndexUnconfirmed => "read_index_unconfirmed",
        /// L16: a leader announces entries that its own disk lacks.
        AnnouncesMemory => "announces_memory",
        /// L16: a leader announces its entries to a follower with which it is not a quorum.
        AnnouncesWithoutQuorum => "announces_without_quorum",
        /// L16: a follower commits announced entries that its own disk lacks.
        CommitsFromMemory => "commits_from_memory",
        /// L16: a read waits only for the leader's commit index, although a follower may have committed more.
        ReadIndexBelowAnnounced => "read_index_below_announced",
        /// L16: a leader announces entries before it has committed in its term.
        AnnouncesEarlierTerm => "announces_earlier_term",
        /// L16: a follower commits announced entries that it has not compared with the leader's.
        CommitsAnnouncedUnmatched => "commits_announced_unmatched",
        /// L16: a recovering follower commits announced entries.
        RecoveringCommits => "recovering_commits",
        /// L16: a follower applies an announcement to the entries of a later leader.
        AnnouncementOutlivesTerm => "announcement_outlives_term",
        /// L16: a follower takes a read index that is only announced for a commit index.
        CommitsReadIndex => "commits_read_index",
        /// L16: a read index leaves out what was announced to an earlier incarnation of the reader.
        ReadIndexIgnoresRestart => "read_index_ignores_restart",
        /// L16: the read index for the receiver of the last announcement also leaves out those to other members.
        ReadIndexIgnoresOthers => "read_index_ignores_others",
        /// L16: a follower's reads don't wait for its own commits that a snapshot has taken back.
        SnapshotHidesCommit => "snapshot_hides_commit",
        /// L16: a follower keeps waiting for a read index that the next leader's log does not reach.
        ReadIndexOutlivesTerm => "read_index_outlives_term",
        /// L16: a leader reads its committed keys without waiting for the commit of what it has announced.
        ListsBelowAnnounced => "lists_below_announced",
        /// L10: the answers of a recovering member count for quorums.
        RecoveringCounts => "marked_counts",
        /// L10: a leader accepts a late acknowledgement from an earlier incarnation.
        OldAcksCount => "old_acks_count",
        /// L10: the `Name` entry of an earlier incarnation ends a member's recovery.
        AnyNameEndsRecovery => "any_name_unmarks",
        /// L10: a member's recovery ends before its `Name` entry is committed.
        RecoversUncommitted => "unmarks_uncommitted",
        /// L11: two voters have no quorum while one of them is recovering.
        PairNeedsBoth => "pair_needs_both",
        /// L12: a disaster recovery start may choose any log, not only the most up-to-date one.
        DisasterTakesAnyLog => "disaster_takes_any_log",
        /// L12: a disaster recovery start uses the next term instead of skipping terms.
        DisasterReusesTerms => "disaster_reuses_terms",
        /// L15: a lease counts from the arrival of the promises, not from the request for them.
        LeaseFromAnswer => "lease_from_answer",
        /// L15: a leader relies on the whole duration of a promise, as if all clocks ran at the same rate.
        LeaseWithoutMargin => "lease_without_margin",
        /// L15: leases and promises are measured by a clock that was read before the sockets.
        LeaseByEarlyClock => "lease_by_early_clock",
        /// L15: a sign of life of a follower renews the lease.
        BusyRenewsLease => "busy_renews_lease",
        /// L17: a member votes before its promise has run out.
        VotesDespitePromise => "votes_despite_promise",
        /// L17: a member campaigns before its promise has run out.
        StandsDespitePromise => "stands_despite_promise",
        /// L17: a promise ends when the leader's connection closes.
        PromiseEndsWithLink => "promise_ends_with_link",
        /// L17: a member forgets its promise when it restarts.
        PromiseNotStored => "promise_not_stored",
        /// L18: a leader keeps its lease when it transfers the leadership.
        LeaseOutlivesTransfer => "lease_outlives_transfer",
        /// L18: a leader keeps its lease when the members change.
        LeaseOutlivesChange => "lease_outlives_change",
        /// L18: a leader relies on the promise of a member that has lost its disk since.
        LostPromiseCounts => "lost_promise_counts",
        /// L18: a promise that was requested before the lease ended starts it again.
        LatePromiseCounts => "late_promise_counts",
        /// L18: the release of an abandoned transfer also ends the promises that were made after it.
        LateReleaseCounts => "late_release_counts",
        /// L19: the survivors of a rescue elect a leader while a removed one may hold a lease.
        RescueIgnoresLeases => "rescue_ignores_leases",
        /// L23: a follower counts its lease from the arrival of the grant.
        GrantFromAnswer => "grant_from_answer",
        /// L23: a follower relies on the whole duration of a grant.
        GrantWithoutMargin => "grant_without_margin",
        /// L23: a grant lasts longer than the leader's own lease.
        GrantOutlastsLease => "grant_outlasts_lease",
        /// L23: a leader that has granted a lease takes part in an election.
        GrantBindsNoLeader => "grant_binds_no_leader",
        /// L23: a follower takes a grant that was meant for its earlier incarnation.
        GrantOutlivesRestart => "grant_outlives_restart",
        /// L24: a follower uses a grant before its log has reached the index of that grant.
        GrantIgnoresIndex => "grant_ignores_index",
        /// L24: a leader commits an entry that the holder of a grant lacks.
        CommitsPastHolder => "commits_past_holder",
        /// L24: a leader lets one follower commit an entry that the holder of a grant lacks.
        AnnouncesPastHolder => "announces_past_holder",
        /// L25: a leader transfers the leadership while a follower holds a grant.
        TransferIgnoresGrants => "transfer_ignores_grants",
        /// L25: a leader commits a configuration or the end of a recovery while a follower holds a grant from before.
        CommitsDespiteRecall => "commits_despite_recall",
        /// L25: a follower takes a grant that has crossed its return.
        LateGrantCounts => "late_grant_counts",
        /// L25: a return also ends a grant that was requested after it.
        LateReturnCounts => "late_return_counts",
        // The node: a regression case, the exhaustive search or the simulator of shards finds these.
        /// A request that exceeds a limit, or is to be run again, keeps its changes.
        HalfARequest => "half_a_request",
        /// L13: the commit index stops on a piece of a large request, so that a snapshot can begin in its middle.
        CommitsPiece => "commits_piece",
        /// L13: a piece of a large request is applied as soon as it is committed, although the rest may never come.
        AppliesPiece => "applies_piece",
        /// Point-in-time recovery applies each entry as soon as it finds it in the log, committed or not.
        RecoversOpenEntries => "recovers_open_entries",
        /// Point-in-time recovery starts from the newest checkpoint, even if that is after the point.
        RecoversFromNewest => "recovers_from_newest",
        /// A leader gives an entry the time of its own clock, even if the entry before has a later time.
        EntryTimeGoesBack => "entry_time_goes_back",
        /// L14: a request that may have crashed or hung its leader is run again by the next leader.
        RetriesSuspect => "retries_suspect",
        /// L3: a key is shown as absent before its deletion is committed.
        AbsenceUncommitted => "absence_uncommitted",
        /// L9: a follower hides a hash field that has expired by its own clock, without asking the leader.
        HidesFieldAlone => "hides_field_alone",
        /// The search for expired keys overlooks the deadlines of hashes.
        OverlooksDeadlines => "overlooks_deadlines",
        /// Checkpoints and snapshots leave out the function libraries.
        SnapshotOmitsLibraries => "snapshot_omits_libraries",
        /// A follower does not tell the leader that a blocked client is gone.
        ServesTheGone => "serves_the_gone",
        /// A blocking command continues after its user was deleted or has lost the permission for it.
        ServesRevokedUser => "serves_revoked_user",
        /// A node accepts a member at a new address without having tried the old one again.
        TakesCloneForMove => "takes_clone_for_move",
        /// An empty node founds a cluster although a node on its list does not answer.
        FoundsDespiteSilence => "founds_despite_silence",
        /// An empty node asks only the nodes on its list, and not the members that have contacted it.
        IgnoresCallers => "ignores_callers",
        /// A removed node asks to be added again.
        RemovedAddsItself => "removed_adds_itself",
        /// MEMBERS SET removes a voter as dead because it is down.
        SetDropsAbsent => "set_drops_absent",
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
        /// Each long turn of a node restarts the timeouts of its peers.
        LongTurnIsSignOfLife => "long_turn_is_sign_of_life",
        /// A script runs on after SCRIPT KILL.
        IgnoresKill => "ignores_kill",
        /// A node that was frozen runs the writes of clients that have left meanwhile.
        RunsAbandonedWrites => "runs_abandoned_writes",
        /// A pipeline gets LOADING or is closed, although one of its writes may take effect.
        LoadingBesideWrite => "loading_beside_write",
        /// The writes of a pipeline run although an earlier request of it has got LOADING.
        WritesAfterLoading => "writes_after_loading",
        /// Each piece of a long pipeline is taken for a new pipeline.
        EndsPipelineAtPiece => "ends_pipeline_at_piece",
        /// A stop or a change of role closes a worker that has just been handed a job.
        ClosesWithoutWindDown => "closes_without_wind_down",
        /// A leader that lacks the link to a follower does not hand over to a member that reaches both.
        LeadsDespiteBrokenLink => "leads_despite_broken_link",
        /// L26: a follower with a lease reads a key that an entry in its log is about to change.
        ReadsKeyInFlight => "reads_key_in_flight",
        /// L26: a follower with a lease overlooks a change in its log that names no key, such as a flush.
        OverlooksFlushInFlight => "overlooks_flush_in_flight",
        /// A follower that stores committed entries does not count as progress.
        IgnoresCatchUp => "ignores_catch_up",
        /// A follower whose disk hangs is not sent the entries that hold the replies for its clients.
        WaitsForHungDisk => "waits_for_hung_disk",
        /// A subscription is confirmed before the leader knows it.
        SubscribesAtOnce => "subscribes_at_once",
        /// A node that skips entries keeps its subscribers, and tells no client to drop its cache.
        SilentGap => "silent_gap",
        /// Subscribers stay connected in a disaster recovery start that may lose messages.
        SilentDisaster => "silent_disaster",
        /// An invalidation overtakes the replies to earlier requests.
        InvalidatesEarly => "invalidates_early",
        /// A key stops being tracked for a client whose invalidation is suppressed, as by `NOLOOP`.
        ForgetsTheSpared => "forgets_the_spared",
        /// A leader delivers Pub/Sub messages that are not committed.
        DeliversUncommitted => "delivers_uncommitted",
        /// A leader sends its Redis replicas the commands of entries that are not committed.
        StreamsUncommitted => "streams_uncommitted",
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
        /// A write that is far larger than the free memory or disk space is kept.
        KeepsOversizedWrite => "keeps_oversized_write",
        /// A node lets a write to a weaker database use all free disk space, as if no other member were writing.
        IgnoresOtherWriters => "ignores_other_writers",
        /// P1: a node accepts what fits its own memory, although another member has less.
        IgnoresSmallestMember => "ignores_smallest_member",
        /// P5: the cluster goes by the limit of a member that is too small for its data.
        GoesByTooSmallMember => "goes_by_too_small_member",
        /// P5: members are too small although they are the majority.
        GoesByLargestMember => "goes_by_largest_member",
        /// P5: a member is too small as soon as a full cluster exceeds its limit by a byte.
        DropsFullMember => "drops_full_member",
        /// P6: a member that is too small stays connected, and takes all entries.
        TooSmallMemberStays => "too_small_member_stays",
        /// P7: a member replays the entries that it has missed, however large the data were meanwhile.
        ReplaysBeyondLimit => "replays_beyond_limit",
        /// The data keep growing although other programs take the memory of a member.
        IgnoresNeighbours => "ignores_neighbours",
        /// A cache evicts keys because other programs take the memory of a member.
        EvictsForNeighbours => "evicts_for_neighbours",
        /// D1: a snapshot emits the stub of a cold record as if that were its value.
        SnapshotEmitsStub => "snapshot_emits_stub",
        /// D2: a record gets a new version when it is loaded from the scratch file.
        SpillCountsAsChange => "spill_counts_as_change",
        /// D3: a node never spills what has become hot.
        LoadsWithoutSpilling => "loads_without_spilling",
        /// D4: undo does not restore a cold record.
        UndoForgetsPage => "undo_forgets_page",
        /// D5: a snapshot misses a cold record that is replaced or deleted before it gets there.
        SnapshotForgetsPage => "snapshot_forgets_page",
        /// D6: a command keeps all the pages that it has read, however many they are.
        ReaderIsUnmetered => "reader_is_unmetered",
        /// L6: a leader answers a forwarded write that changes nothing before it is confirmed.
        UnloggedUnconfirmed => "unlogged_unconfirmed",
        /// L6: a leader answers a forwarded write that changes nothing before what it has seen is committed.
        UnloggedUncommitted => "unlogged_uncommitted",
        /// L6: a follower is not told that a reply which is not in the log may have been lost.
        ForgetsUnlogged => "forgets_unlogged",
        /// D7: the time that a turn has waited for the scratch file does not end it.
        ReadsAreFree => "reads_are_free",
        /// D7: a pipeline goes on however long it has waited for the scratch file.
        PipelineReadsAreFree => "pipeline_reads_are_free",
        /// D8: a node that reads its scratch file for long sends no keepalives.
        ReadingLooksBlocked => "reading_looks_blocked",
        /// D9: a node accepts data that only its own `max-spill` has room for.
        IgnoresSmallestSpill => "ignores_smallest_spill",
        /// D9: a cache is evicted down to what a member without `max-spill` can hold.
        EvictsForMissingSpill => "evicts_for_missing_spill",
        /// D10: a member reads cold values to compute a digest.
        DigestReadsPages => "digest_reads_pages",
        /// D11: a page is used without comparing its checksum.
        IgnoresPageChecksum => "ignores_page_checksum",
        /// D12: values are dropped from memory although their page could not be written.
        DropsUnwrittenPage => "drops_unwritten_page",
        /// P2: a large request is read although there is no memory for it.
        AdmitsEveryRequest => "admits_every_request",
        /// P3: keys keep changing however many old values the snapshots hold.
        KeepsEveryOldValue => "keeps_every_old_value",
        /// P4: clients that don't read stay connected although the process is short of memory.
        KeepsSlowReaders => "keeps_slow_readers",
        /// The replay at a start keeps its entries in memory, whatever the limit of the process.
        KeepsReplayedEntries => "keeps_replayed_entries",
        /// A member goes on loading a snapshot that does not fit in its process.
        LoadsEverySnapshot => "loads_every_snapshot",
        /// A dump has only the keys of the first slot.
        DumpLacksKeys => "dump_lacks_keys",
        /// An append-only file stays after a write that it lacks.
        KeepsOutdatedAppendOnlyFile => "keeps_outdated_append_only_file",
        /// A request that has exceeded its meter is not undone.
        KeepsExceededRequest => "keeps_exceeded_request",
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
        /// S12: a change of the libraries is acknowledged as soon as the first shard has committed it.
        AnswersBeforeCopies => "answers_before_copies",
        /// A stopping node waits for its clients twice as long as the drain timeout allows.
        DrainsTooLong => "drains_too_long",
        /// The other members confirm a CLIENT PAUSE, but hold no request.
        PausesAlone => "pauses_alone",
        /// S8: a member whose log has lost the shard state serves the eventual database as if there were no shards.
        ForgetsShards => "forgets_shards",
        /// STRONGDATABASES is acknowledged although a member has not confirmed it.
        SwitchesWithoutAll => "switches_without_all",
        /// A write runs although the input ends in the middle of its line.
        RunsCutLine => "runs_cut_line",
        /// The numbers 1 and 2 are opened while a member of the last release can write to the levels under them.
        OpensDuringUpgrade => "opens_during_upgrade",
        /// The numbers 1 and 2 are opened although the levels have keys.
        OpensOverKeys => "opens_over_keys",
        /// U1: a change of users is acknowledged before it is committed.
        UsersOutsideLog => "users_outside_log",
        /// U2: a request is not checked again although its node had outdated users.
        TrustsOutdatedUsers => "trusts_outdated_users",
        /// U3: the first change of users in the log leaves out the users of the records.
        ConvertsNoUsers => "converts_no_users",
        /// U4: a change of users is acknowledged before the other shards have logged it.
        UsersInOneShard => "users_in_one_shard",
        /// U5: the ACL file is applied again when a further member reports the content that is in force.
        ReloadsAclFile => "reloads_acl_file",
        /// U6: a copy of the ACL file that lags behind brings back an earlier content.
        FollowsLateAclFile => "follows_late_acl_file",
        /// READWRITE does not end READONLY.
        ReadOnlyStays => "readonly_stays",
        /// L28: after READONLY, a node with leases for followers reads its own copy without a lease.
        ReadOnlySkipsLease => "readonly_skips_lease",
        /// A Sentinel port names the first member as the master, whichever one leads.
        NamesFirstMember => "names_first_member",
        /// A change of role closes no client.
        KeepsClientsOfOldRole => "keeps_clients_of_old_role",
        /// An archive uses a checkpoint before it has the log that was written during that checkpoint.
        ArchivesCheckpointEarly => "archives_checkpoint_early",
        /// A new leader continues the archive in S3 although its log does not continue the archived one.
        UploadsAcrossGap => "uploads_across_gap",
        /// An uploader takes over the archive in S3, and deletes objects, without confirming that it still leads.
        UploadsUnconfirmed => "uploads_unconfirmed",
        /// An uploader counts an object as stored although S3 has failed.
        SkipsFailedUpload => "skips_failed_upload",
        /// The archive in S3 claims to be complete up to now although it lacks committed entries.
        ArchiveOverstatesTime => "archive_overstates_time",
        /// A new copy of a followed source empties the target first.
        CopyEmptiesTarget => "copy_empties_target",
        /// The deletions of a slot move at a followed source are applied.
        FollowsMovedKeys => "follows_moved_keys",
        /// A followed member that lags behind its cluster passes for current.
        LagPassesForCurrent => "lag_passes_for_current",
        /// A cut-over waits only for the writes before it has fenced the source.
        OpensBeforeFence => "opens_before_fence",
        /// A member continues the stream of a standby whose position is from another history of the log.
        ResumesAnyHistory => "resumes_any_history",
        /// A member that lacks the entries after a standby's position continues with those that it has.
        ResumesAfterGap => "resumes_after_gap",
        /// A late request makes a promoted cluster a standby again.
        RepeatsStandbyEpoch => "repeats_standby_epoch",
        /// A promotion does not bring over the last changes of users.
        PromotesWithOldUsers => "promotes_with_old_users",
        /// A cluster without a complete copy of its source serves reads.
        ServesIncompleteCopy => "serves_incomplete_copy",
        /// A cluster that was promoted by force does not fence its former source.
        IgnoresFormerSource => "ignores_former_source",
        /// A cluster learns from another one only that one's own role.
        PassesNothingOn => "passes_nothing_on",
        /// A promotion that has missed earlier ones gets a lower generation than they have.
        GenerationIgnoresTime => "generation_ignores_time",
        /// A standby that is detached counts as promoted, and fences its source.
        DetachedStaysInGroup => "detached_stays_in_group",
        /// A source hands over to a standby although another cluster has taken its place.
        HandsOverTwice => "hands_over_twice",
        /// A standby whose source has lost its data is advised to detach, which leaves both open.
        AdvisesDetach => "advises_detach",
        /// A follower takes a busy leader for dead.
        IgnoresBusyLeader => "ignores_busy_leader",
        /// The status names no problem.
        HidesProblems => "hides_problems",
        /// A node that reaches no majority only reports that members are down, and stays ready.
        HidesMissingMajority => "hides_missing_majority",
        /// The status does not say how to go on without a majority that is gone for good.
        HidesRescue => "hides_rescue",
        /// The status advises `--cold-start` for the members that have lost their data, and not for those that vote.
        AdvisesWrongMembers => "advises_wrong_members",
        /// The status says that going on after a gap in the logs keeps the entries behind the gap.
        UnderstatesLoss => "understates_loss",
        /// The status lists the last problems of a member that is out of reach.
        ListsStaleProblems => "lists_stale_problems",
        /// A node serves an RDB dump although the weaker databases have keys.
        DumpLacksWeakerKeys => "dump_lacks_weaker_keys",
        /// A node evicts by its own policy although another member has a more cautious one.
        IgnoresCautiousPolicy => "ignores_cautious_policy",
        /// A node evicts although it does not know the policy of a voter.
        IgnoresUnknownPolicy => "ignores_unknown_policy",
        /// A standby does not raise its versions above those of its source.
        StandbyKeepsVersions => "standby_keeps_versions",
        /// Undo does not mark the keys that it restores as changed for the search indexes.
        UndoSkipsIndexes => "undo_skips_indexes",
        /// A search is answered before the changes that it saw are committed.
        SearchesUncommitted => "searches_uncommitted",
        /// A shard searches all its keys, not only the slots that it was asked for.
        SearchesAllSlots => "searches_all_slots",
        /// A search is answered from an index that is still being built.
        SearchesPartialIndex => "searches_partial_index",
        /// The contents of the search indexes survive the installation of a snapshot.
        IndexSurvivesSnapshot => "index_survives_snapshot",
        /// A search shows documents that its user may not read.
        SearchesHiddenDocuments => "searches_hidden_documents",
        /// A user may change an index without the rights to its prefixes.
        ChangesAnyIndex => "changes_any_index",
        /// A search is answered from an index that has not taken in all changed keys.
        SearchesLaggingIndex => "searches_lagging_index",
        /// A paused search reads the documents as they are now, not as they were when it began.
        SearchReadsLaterDocuments => "search_reads_later_documents",
        /// A search that a leader has begun goes on after its term.
        SearchOutlivesTerm => "search_outlives_term",
        /// FT.DROPINDEX DD continues its scan although another index has taken the name.
        DropKeepsCursor => "drop_keeps_cursor",
        /// FT.DROPINDEX DD answers with an ordinary error, although it has deleted documents.
        HidesPartialDrop => "hides_partial_drop",
        /// The vector that takes the place of a removed one gets the code of that.
        KeepsRemovedCode => "keeps_removed_code",
        /// An index grows beyond the limit on memory.
        IndexIgnoresLimit => "index_ignores_limit",
        /// A failed index is not built again when there is room for it.
        FailedIndexStays => "failed_index_stays",
        /// A failed index is built again only when there is far more room than it needs.
        IndexAwaitsAmpleRoom => "index_awaits_ample_room",
        /// A member whose index has failed leads, although another has the index.
        LeadsWithoutIndex => "leads_without_index",
        /// A member whose index has failed refuses searches, although another has the index.
        RefusesSearches => "refuses_searches",
        /// The writes that are let through for the workers of a full queue may add any amount of data.
        DrainsWithoutBound => "drains_without_bound",
        /// A restarted node counts as ready, and as a reason to stop another, before it has built its indexes.
        ReadyBeforeIndexes => "ready_before_indexes",
        /// A running node does not replace the files in which damage was found.
        KeepsDamagedFiles => "keeps_damaged_files",
        /// A running node takes files that were copied into its directory for its own.
        OverwritesOtherFiles => "overwrites_other_files",
        /// A node whose log has lost all record of its cluster does not tell the id of its directory.
        HidesOwnDirectory => "hides_own_directory",
        /// A part of the last segment that can't be read is mistaken for the torn end of the log.
        UnreadableAsTail => "unreadable_as_tail",
        /// A repair on a full disk removes a file before the copy of its frames is durable.
        RemovesUnsavedSources => "removes_unsaved_sources",
        /// L20: a member takes the entries of two leaders of one term for the same.
        IgnoresTermIds => "ignores_term_ids",
        /// L20: a member follows a leader whose log lacks its committed entries.
        FollowsDivergedLeader => "follows_diverged_leader",
        /// L21: a disaster recovery start uses each log only up to its first damage.
        DropsDetachedEntries => "drops_detached_entries",
        /// L22: the members go on without an operator although entries are missing from the merged log.
        StartsDespiteGap => "starts_despite_gap",
        /// L22: a member whose last entries may be damaged vouches for the merged log.
        TrustsUnknownEnd => "trusts_unknown_end",
        /// L27: after a merge of damaged logs, the members go on although the merged log has been lost since.
        MergeAcceptsLaterLoss => "merge_accepts_later_loss",
        /// L29: the rest of a damaged checkpoint wins an election against an older log that is intact.
        PrefersDamagedLog => "prefers_damaged_log",
        /// L16: a follower's reads wait for its commits of earlier terms, which a disaster recovery start has dropped.
        AwaitsDroppedCommit => "awaits_dropped_commit",
        /// S1: a shard serves slots that it has released.
        ServesReleased => "serves_released",
        /// S1: a shard flushes slots that it has released.
        FlushesReleased => "flushes_released",
        /// S1: a shard flushes slots that it was not asked to flush.
        FlushesUnasked => "flushes_unasked",
        /// S2: a leader announces slot owners that it has not committed.
        TellsUncommittedOwners => "tells_uncommitted_owners",
        /// S2: a node trusts the slot owners that it has received last, whatever their ownership numbers.
        BelievesLastHint => "believes_last_hint",
        /// S3: a shard is removed from the target assignment while another shard still follows an earlier target
        /// assignment.
        ForgetsShardEarly => "forgets_shard_early",
        /// S3: a shard is removed from the target assignment while another one waits for it to confirm that slots have
        /// arrived.
        ForgetsAwaitedShard => "forgets_awaited_shard",
        /// S3: a leaving shard is removed because one on older disks claims its slots.
        ForgetsLastOwner => "forgets_last_owner",
        /// S3: a leader does not send its target assignment to a shard that follows an earlier one.
        KeepsPlanToItself => "keeps_plan_to_itself",
        /// S3: the target assignment keeps the members that a shard had when it joined.
        KeepsFirstMembers => "keeps_first_members",
        /// S9: a node checks the deadline of a relayed write by the time at which its turn began.
        IgnoresPauseInTurn => "ignores_pause_in_turn",
        /// S11: a node ignores a different target assignment that has the number of its own.
        IgnoresSecondAssignment => "ignores_second_assignment",
        /// S12: the first shard changes the libraries for its own clients, without waiting for the other shards.
        ChangesLibrariesAlone => "changes_libraries_alone",
        /// S12: a cluster that becomes a shard keeps its own libraries.
        KeepsOwnLibraries => "keeps_own_libraries",
        /// S12: a joining shard gets slots before it has the libraries.
        JoinsWithoutLibraries => "joins_without_libraries",
        /// S12: a leader sends libraries that are not committed.
        SendsUncommittedLibraries => "sends_uncommitted_libraries",
        /// A node keeps its Pub/Sub streams when its own shard gets another number.
        KeepsStreamsOfOldId => "keeps_streams_of_old_id",
        /// An invalidation waits for the reply to a request that was relayed to another shard.
        HoldsInvalidation => "holds_invalidation",
        /// A node connects under its own name to a joining cluster, which may already be a shard.
        NamesItselfEarly => "names_itself_early",
        /// A node keeps dialing the old addresses of a shard although it has received new ones.
        KeepsStaleDial => "keeps_stale_dial",
        /// S4: a leader reports that relayed writes were not executed, although they were.
        ForgetsReceipts => "forgets_receipts",
        /// S4: a leader reports that relayed writes were not executed, although it may lack their logged replies.
        TrustsMissingReceipts => "trusts_missing_receipts",
        /// S4: a leader still accepts requests from an earlier link of a relaying node.
        KeepsEarlierLink => "keeps_earlier_link",
        /// S4: a leader reports the outcome of relayed writes before it has committed its log.
        AnswersInquiryEarly => "answers_inquiry_early",
        /// S4: a leader answers a relayed read without confirming its leadership.
        RelaysUnconfirmed => "relays_unconfirmed",
        /// The leader of one of several shards accepts writes from its own members, although the shard is full.
        LeadsWhenFull => "leads_when_full",
        /// S6: a round of relayed requests starts while batches of the previous round are unanswered.
        OverlapsRounds => "overlaps_rounds",
        /// S6: a shard continues with a batch after it has refused one of its requests.
        PassesRefused => "passes_refused",
        /// S6: a request for several shards overtakes a forwarded write that is in doubt.
        SplitsPastFence => "splits_past_fence",
        /// WAIT counts the members of this shard for writes that went to another one.
        WaitIgnoresRelayed => "wait_ignores_relayed",
        /// S5: a shard reports that it owns slots before that is committed.
        SaysOwnedEarly => "says_owned_early",
        /// S5: a shard imports slots without first deleting the keys that it has in them.
        ImportsOverLeftovers => "imports_over_leftovers",
        /// S5: a shard deletes the keys that it is importing, as if they were leftovers.
        ClearsArriving => "clears_arriving",
        /// S5: a shard imports slots under an ownership number that it has already reached.
        ImportsOverOwned => "imports_over_owned",
        /// S5: a shard takes released slots back before it has dropped them.
        ImportsOverReleased => "imports_over_released",
        /// S5: a shard continues an import after a flush has deleted some of the keys.
        ImportsOverFlush => "imports_over_flush",
        /// S5: a shard continues to send keys that it has flushed.
        MovesOverFlush => "moves_over_flush",
        /// S5: a shard imports slots although it is full.
        ImportsWhenFull => "imports_when_full",
        /// S5: a shard treats a key that is absent from an imported slot as never written, so WATCH misses a change.
        WatchesOverMoves => "watches_over_moves",
        /// S5: with `--fsync everysec` a new shard state counts before it is synced.
        LayoutNotSynced => "layout_not_synced",
        /// S7: a new leader of shard 0 logs a user that an earlier leader has deleted.
        RevivesUsers => "revives_users",
        /// S7: a node accepts an older list of users from a member of its shard.
        TakesOlderRoster => "takes_older_roster",
        /// S7: a shard gets slots before all its members have the users.
        JoinsWithoutUsers => "joins_without_users",
        /// S7: connections that were admitted under the access rules of the empty cluster stay open.
        KeepsOldLogins => "keeps_old_logins",
        /// S7: a starting node admits clients before it has asked shard 0 for the users.
        StartsWithOldUsers => "starts_with_old_users",
        /// S7: a SCRIPT FLUSH that reaches a node late removes a script that was loaded there after the flush.
        FlushesLaterLoad => "flushes_later_load",
        /// S8: a member serves the weaker databases for slots that are leaving.
        ServesFrozen => "serves_frozen",
        /// S8: an empty node ignores its peers' report that there are shards.
        IgnoresShardsOfPeers => "ignores_shards_of_peers",
        /// S8: a cluster agrees to become a shard while one of its members is unreachable.
        JoinsWithoutMember => "joins_without_member",
        /// S8: a cluster serves the weaker databases until it has committed that it is a shard.
        WritesWhileJoining => "writes_while_joining",
        /// S8: a cluster gets slots although it accepted writes while it was agreeing to become a shard.
        JoinsWithKeys => "joins_with_keys",
        /// S9: an operation for this node's shard overtakes earlier ones of its client.
        OvertakesErrands => "overtakes_errands",
        /// S9: the serving node executes relayed writes however late they arrive.
        HostsLate => "hosts_late",
        /// S9: the serving node assigns versions below those that the origin node has received from that shard.
        IgnoresClockOfGuest => "ignores_clock_of_guest",
        /// S9: a relayed write is in doubt as soon as its link is lost.
        DoubtsEarly => "doubts_early",
        /// S10: a member reports its digest before it has durably recorded that the move is committed.
        ForgetsFrozen => "forgets_frozen",
        /// S10: a member reports its digest while operations of the quorum database are in progress.
        TellsUndrained => "tells_undrained",
        /// S10: a member reports its digest before its peers have acknowledged its stream.
        TellsBeforeStreams => "tells_before_streams",
        /// S10: a leader does not wait for the digests of all members.
        MovesWithoutAll => "moves_without_all",
        /// S10: a leader reports that its members have the moved values as soon as it has written them itself.
        TakesUnchecked => "takes_unchecked",
        /// S10: a new leader ends an unfinished move by giving the slots away.
        GivesUnready => "gives_unready",
        /// S10: a shard keeps the keys of slots that have left it.
        KeepsLeftovers => "keeps_leftovers",
        /// S10: a member flushes a database while slots move.
        FlushesMoving => "flushes_moving",
        /// S10: a member flushes a database although it has received slots that the same request has flushed elsewhere.
        FlushesLevelsTwice => "flushes_levels_twice",
        /// S10: a leader lets slots move right after a flush.
        MovesBehindFlush => "moves_behind_flush",
        /// S11: after a disaster recovery start, a shard serves before it has compared its slots with the other shards.
        ServesUnsure => "serves_unsure",
        /// S11: a shard keeps serving although others know of later slot owners, or of a later target assignment.
        IgnoresLaterOwners => "ignores_later_owners",
        /// S11: a shard drops slots that no other shard has.
        DropsUnclaimed => "drops_unclaimed",
        /// S11: a rolled-back shard never answers a question about a write that was relayed before the rollback.
        IgnoresInquiryFromLostLog => "ignores_inquiry_from_lost_log",
        /// S11: a shard does not report that it has lost slots.
        HidesOrphans => "hides_orphans",
        /// S11: a cluster without shard state serves all slots, although running shards list it as a shard.
        IgnoresReminders => "ignores_reminders",
        /// A leader sends other shards the Pub/Sub messages of entries that are not committed.
        FeedsUncommitted => "feeds_uncommitted",
        /// A leader that has discarded some Pub/Sub messages does not report the gap.
        HidesFeedGap => "hides_feed_gap",
        /// After a gap, a node confirms a subscription for which earlier Pub/Sub messages were held back.
        ConfirmsBehindGap => "confirms_behind_gap",
        /// A node keeps its subscribers although it is the only one that can't reach a shard.
        StaysCutOff => "stays_cut_off",
        /// A subscription is confirmed before the other shards know of it.
        ConfirmsByOwnLog => "confirms_by_own_log",
        /// Pub/Sub messages from a shard that already counts a subscription are delivered before that is confirmed.
        PassesUnconfirmed => "passes_unconfirmed",
        /// A subscription is confirmed while earlier Pub/Sub messages still wait for their slot's previous owner.
        ConfirmsBeforeEarlier => "confirms_before_earlier",
        /// A node accepts Pub/Sub chunks that a leader built without knowing of a subscription that is already
        /// confirmed.
        TakesEarlyPortions => "takes_early_portions",
        /// Once a leader learns of an UNSUBSCRIBE, it sends no more messages of that channel, not even earlier ones.
        UnsubscribesEarly => "unsubscribes_early",
        /// The Pub/Sub messages of a slot's new owner don't wait for those of the previous owner.
        OvertakesLastOwner => "overtakes_last_owner",
        /// A node stops listening to a removed shard before it has all of that shard's Pub/Sub messages.
        DropsLastMessages => "drops_last_messages",
        /// A node reports no Pub/Sub gap when slots have come from a shard to which it has never listened.
        SkipsUnknownOwner => "skips_unknown_owner",
        /// A shard without slots publishes the messages of scripts without keys itself.
        PublishesWithoutSlots => "publishes_without_slots",
        /// A transaction that subscribes loses the messages that came from another shard before its place in the log.
        DropsHeldMessages => "drops_held_messages",
        /// A transaction that subscribes gets the messages of its slot's previous owner, although they precede it.
        IgnoresRelease => "ignores_release",
        /// Clients that cache keys are not told that another shard's leader is lost, and with it the list of their
        /// keys.
        CachesOverFailover => "caches_over_failover",
        /// Clients that cache keys are not told that slots are released.
        CachesReleased => "caches_released",
        /// Clients that cache keys are not told that their empty cluster has become a shard.
        CachesEmptyCluster => "caches_empty_cluster",
        /// Clients that cache keys are not told when a leader learns of their prefixes late.
        TrustsLatePrefixes => "trusts_late_prefixes",
        /// A leader stops tracking a key that a script has read, at the request of a node that does not know of that
        /// read yet.
        ForgetsScriptReads => "forgets_script_reads",
        /// A client that caches keys is not told to drop a relayed reply for whose keys it will get no invalidations.
        TrustsRelayedReads => "trusts_relayed_reads",
        // Streams.
        /// XADD adds an entry although its producer has sent the idempotent ID before.
        AddsDuplicate => "adds_duplicate",
    }
}

impl Mutant {
    /// The bugs of the kill table in `sim/KILLS.md`, which says how soon random seeds find each.
    pub const IN_KILL_TABLE: &[Self] = Self::ALL.split_at(Self::VoteNotSynced as usize).0;
}
