//! The planted bugs that a scripted test or a regression case finds.

named! {
    /// A planted bug that the tests of its own crate find, or a regression case. The table in `sim/KILLS.md` leaves it
    /// out.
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
        /// L8: a request is added to a batch that is already in progress.
        JoinsAttempt => "joins_attempt",
        /// A transaction takes effect even if its watched keys have changed.
        WatchIgnored => "watch_not_checked",
        /// A snapshot contains each key as it is when the scan reaches it, not as of one moment.
        FuzzyImage => "fuzzy_image",
        /// L3: a key is shown as absent before its deletion is committed.
        AbsenceUncommitted => "absence_uncommitted",
        /// L9: each member hides expired keys by its own clock.
        ExpiresUnlogged => "expires_unlogged",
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
        /// A transaction subscribes at the log notes of an earlier transaction whose connection had the same number.
        TakesEarlierPlaces => "takes_earlier_places",
        /// A leader sends other shards the Pub/Sub messages of entries that are not committed.
        FeedsUncommitted => "feeds_uncommitted",
        /// A node asks a new leader of another shard only for future Pub/Sub messages, not for those that it has
        /// missed.
        ListensFromNow => "listens_from_now",
        /// A leader that has discarded some Pub/Sub messages does not report the gap.
        HidesFeedGap => "hides_feed_gap",
        /// A subscription is confirmed before the other shards know of it.
        ConfirmsByOwnLog => "confirms_by_own_log",
        /// Pub/Sub messages from a shard that already counts a subscription are delivered before that is confirmed.
        PassesUnconfirmed => "passes_unconfirmed",
        /// A subscription is confirmed while earlier Pub/Sub messages still wait for their slot's previous owner.
        ConfirmsBeforeEarlier => "confirms_before_earlier",
        /// A node that sees a shard listed again asks for all its Pub/Sub messages from the start.
        ListensAgainFromStart => "listens_again_from_start",
        /// Once a leader learns of an UNSUBSCRIBE, it sends no more messages of that channel, not even earlier ones.
        UnsubscribesEarly => "unsubscribes_early",
        /// The Pub/Sub messages of a slot's new owner don't wait for those of the previous owner.
        OvertakesLastOwner => "overtakes_last_owner",
        /// A node stops listening to a removed shard before it has all of that shard's Pub/Sub messages.
        DropsLastMessages => "drops_last_messages",
        /// A node keeps its subscribers although it is the only one that can't reach a shard.
        StaysCutOff => "stays_cut_off",
        /// A node reports no Pub/Sub gap when slots have come from a shard to which it has never listened.
        SkipsUnknownOwner => "skips_unknown_owner",
        /// A node accepts Pub/Sub chunks that a leader built without knowing of a subscription that is already
        /// confirmed.
        TakesEarlyPortions => "takes_early_portions",
        /// After a gap, a node confirms a subscription for which earlier Pub/Sub messages were held back.
        ConfirmsBehindGap => "confirms_behind_gap",
        /// A shard without slots publishes the messages of scripts without keys itself.
        PublishesWithoutSlots => "publishes_without_slots",
        /// A transaction that subscribes loses the messages that came from another shard before its place in the log.
        DropsHeldMessages => "drops_held_messages",
        /// A transaction that subscribes gets the messages of its slot's previous owner, although they precede it.
        IgnoresRelease => "ignores_release",
        /// A node does not tell other shards which of their keys its clients read.
        TracksAcrossShards => "tracks_across_shards",
        /// Clients that cache keys are not told that slots are released.
        CachesReleased => "caches_released",
        /// Clients that cache keys are not told that their empty cluster has become a shard.
        CachesEmptyCluster => "caches_empty_cluster",
        /// Clients that cache keys are not told that another shard's leader is lost, and with it the list of their
        /// keys.
        CachesOverFailover => "caches_over_failover",
        /// Clients that cache keys are not told when a leader learns of their prefixes late.
        TrustsLatePrefixes => "trusts_late_prefixes",
        /// A leader stops tracking a key that a script has read, at the request of a node that does not know of that
        /// read yet.
        ForgetsScriptReads => "forgets_script_reads",
        /// A client that caches keys is not told to drop a relayed reply for whose keys it will get no invalidations.
        TrustsRelayedReads => "trusts_relayed_reads",
        /// WAIT counts the members of this shard for writes that went to another one.
        WaitIgnoresRelayed => "wait_ignores_relayed",
        /// A node that gives up waiting for a horizon does not ask again for the records that it has refused.
        KeepsRefusedPasses => "keeps_refused_passes",
        /// S1: a shard serves slots that it has released.
        ServesReleased => "serves_released",
        /// S1: a shard flushes slots that it has released.
        FlushesReleased => "flushes_released",
        /// S1: a shard flushes slots that it was not asked to flush.
        FlushesUnasked => "flushes_unasked",
        /// S2: a leader announces slot owners that it has not committed.
        TellsUncommittedOwners => "tells_uncommitted_owners",
        /// S2: a node trusts the slot owners that it has received last, whatever their epochs.
        BelievesLastHint => "believes_last_hint",
        /// S2: `MOVED` always names the first shard, whichever shard owns the slot.
        RedirectsToFirst => "redirects_to_first",
        /// S3: a shard is removed from the plan while another shard still follows an earlier plan.
        ForgetsShardEarly => "forgets_shard_early",
        /// S3: a leader does not send its plan to a shard that follows an earlier one.
        KeepsPlanToItself => "keeps_plan_to_itself",
        /// S3: a shard is removed from the plan while another one waits for it to confirm that slots have arrived.
        ForgetsAwaitedShard => "forgets_awaited_shard",
        /// S3: the plan keeps the members that a shard had when it joined.
        PlansOldMembers => "plans_old_members",
        /// S6: a round of relayed requests starts while batches of the previous round are unanswered.
        OverlapsRounds => "overlaps_rounds",
        /// S6: a shard continues with a batch after it has refused one of its requests.
        PassesRefused => "passes_refused",
        /// S4: a leader still accepts requests from an earlier link of a relaying node.
        KeepsEarlierLink => "keeps_earlier_link",
        /// A node connects under its own name to a joining cluster, which may already be a shard.
        NamesItselfEarly => "names_itself_early",
        /// A node keeps dialing the old addresses of a shard although it has received new ones.
        KeepsStaleDial => "keeps_stale_dial",
        /// S4: a leader reports that relayed writes were not executed, although they were.
        ForgetsReceipts => "forgets_receipts",
        /// S4: a leader reports that relayed writes were not executed, although it may lack their logged replies.
        TrustsMissingReceipts => "trusts_missing_receipts",
        /// S4: a leader reports the outcome of relayed writes before it has committed its log.
        AnswersInquiryEarly => "answers_inquiry_early",
        /// S4: a leader answers a relayed read without confirming its leadership.
        RelaysUnconfirmed => "relays_unconfirmed",
        /// S4: a leader executes relayed writes that add data, although its shard is full.
        HostsWhenFull => "hosts_when_full",
        /// The leader of one of several shards accepts writes from its own members, although the shard is full.
        LeadsWhenFull => "leads_when_full",
        /// S7: a new leader of the first shard logs a user that an earlier leader has deleted.
        RevivesUsers => "revives_users",
        /// S7: a node outside the first shard fetches scripts only on a new link.
        IgnoresRounds => "ignores_rounds",
        /// S7: a node accepts an older list of users from a member of its shard.
        TakesOlderRoster => "takes_older_roster",
        /// S7: a shard gets slots before all its members have the users.
        JoinsWithoutUsers => "joins_without_users",
        /// S7: connections that were admitted under the access rules of the empty cluster stay open.
        KeepsOldLogins => "keeps_old_logins",
        /// S7: a starting node admits clients before it has asked the first shard for the users.
        StartsWithOldUsers => "starts_with_old_users",
        /// S7: a SCRIPT FLUSH that reaches a node late removes a script that was loaded there after the flush.
        FlushesLaterLoad => "flushes_later_load",
        /// S5: a shard imports slots without first deleting the keys that it has in them.
        ImportsOverLeftovers => "imports_over_leftovers",
        /// S5: a shard imports slots in an epoch that it has already reached.
        ImportsOverOwned => "imports_over_owned",
        /// S5: a shard takes released slots back before it has dropped them.
        ImportsOverReleased => "imports_over_released",
        /// S5: a shard continues an import after a flush has deleted some of the keys.
        ImportsOverFlush => "imports_over_flush",
        /// S5: a shard imports slots although it is full.
        ImportsWhenFull => "imports_when_full",
        /// S5: a shard deletes the keys that it is importing, as if they were leftovers.
        ClearsArriving => "clears_arriving",
        /// S5: a shard's versions stay below those of the previous owner of its slots.
        KeepsOwnVersions => "keeps_own_versions",
        /// S5: a shard treats a key that is absent from an imported slot as never written, so WATCH misses a change.
        WatchesOverMoves => "watches_over_moves",
        /// S5: with `--fsync everysec` a new shard state counts before it is synced.
        LayoutNotSynced => "layout_not_synced",
        /// S5: a shard reports that it owns slots before that is committed.
        SaysOwnedEarly => "says_owned_early",
        /// S5: a shard sends the snapshot of moving slots, but not the changes since.
        SendsNoTail => "sends_no_tail",
        /// S5: a shard continues to send keys that it has flushed.
        MovesOverFlush => "moves_over_flush",
        /// S5: a shard reports that everything is sent before the release of the slots is committed.
        FinishesUncommitted => "finishes_uncommitted",
        /// S8: a member serves databases 1 and 2 for slots that are leaving.
        ServesFrozen => "serves_frozen",
        /// S8: an empty node ignores its peers' report that there are shards.
        IgnoresShardsOfPeers => "ignores_shards_of_peers",
        /// S9: an operation for this node's shard overtakes earlier ones of its client.
        OvertakesErrands => "overtakes_errands",
        /// S9: the serving node executes relayed writes however late they arrive.
        HostsLate => "hosts_late",
        /// S9: a relayed write is in doubt as soon as its link is lost.
        DoubtsEarly => "doubts_early",
        /// S9: the serving node assigns versions below those that the origin node has received from that shard.
        IgnoresClockOfGuest => "ignores_clock_of_guest",
        /// S10: a member reports its digest before it has durably recorded that the move is committed.
        ForgetsFrozen => "forgets_frozen",
        /// S10: a member reports its digest while operations of database 1 are in progress.
        TellsUndrained => "tells_undrained",
        /// S10: a member reports its digest before its peers have acknowledged its stream.
        TellsBeforeStreams => "tells_before_streams",
        /// S10: a leader does not wait for the digests of all members.
        MovesWithoutAll => "moves_without_all",
        /// S10: a leader reports that its members have the moved values as soon as it has written them itself.
        TakesUnchecked => "takes_unchecked",
        /// S10: a new leader ends an unfinished move by giving the slots away.
        GivesUnready => "gives_unready",
        /// S10: values lose their expiry when they move.
        MovesWithoutExpiry => "moves_without_expiry",
        /// S10: a shard keeps the keys of slots that have left it.
        KeepsLeftovers => "keeps_leftovers",
        /// S10: a member flushes a database while slots move.
        FlushesMoving => "flushes_moving",
        /// S10: a member flushes a database although it has received slots that the same request has flushed elsewhere.
        FlushesLevelsTwice => "flushes_levels_twice",
        /// S10: a leader lets slots move right after a flush.
        MovesBehindFlush => "moves_behind_flush",
        /// S8: a cluster serves databases 1 and 2 until it has committed that it is a shard.
        WritesWhileJoining => "writes_while_joining",
        /// S8: a cluster agrees to become a shard while one of its members is unreachable.
        JoinsWithoutMember => "joins_without_member",
        /// S8: a cluster gets slots although it accepted writes while it was agreeing to become a shard.
        JoinsWithKeys => "joins_with_keys",
        /// S6: a request for several shards overtakes a forwarded write that is in doubt.
        SplitsPastFence => "splits_past_fence",
        /// S11: after a disaster recovery start, a shard serves before it has compared its slots with the other shards.
        ServesUnsure => "serves_unsure",
        /// S11: a shard keeps serving although others know of later slot owners, or of a later plan.
        IgnoresLaterOwners => "ignores_later_owners",
        /// S11: a shard drops slots that no other shard has.
        DropsUnclaimed => "drops_unclaimed",
        /// S11: a shard does not report that it has lost slots.
        HidesOrphans => "hides_orphans",
        /// S11: a cluster without shard state serves all slots, although running shards list it as a shard.
        IgnoresReminders => "ignores_reminders",
    }
}
