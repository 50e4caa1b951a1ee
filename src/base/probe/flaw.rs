//! The planted bugs that a scripted test or a regression case finds.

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
        /// L13: the commit index stops on a piece of a large request, so that a snapshot can begin in its middle.
        CommitsPiece => "commits_piece",
        /// L13: a piece of a large request is applied as soon as it is committed, although the rest may never come.
        AppliesPiece => "applies_piece",
        /// L14: a request that may have stopped its leader is run again by the next one.
        RetriesSuspect => "retries_suspect",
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
        /// A blocking command goes on after its user was deleted or has lost the right to it.
        ServesRevokedUser => "serves_revoked_user",
        /// A node accepts a member at a new address without having tried the old one again.
        TakesCloneForMove => "takes_clone_for_move",
        /// A node does not notice that its disk has stalled.
        StallUnnoticed => "stall_unnoticed",
        /// A leader sends an entry from its disk that a later leader had replaced.
        SendsReplacedEntry => "sends_replaced_entry",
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
        /// A subscription is confirmed while earlier messages still wait for their last owner.
        ConfirmsBeforeEarlier => "confirms_before_earlier",
        /// A node that lists a shard again asks for all its messages.
        ListensAgainFromStart => "listens_again_from_start",
        /// A leader sends no more messages of a channel once it hears of UNSUBSCRIBE, not even earlier ones.
        UnsubscribesEarly => "unsubscribes_early",
        /// The messages of a slot's new owner don't wait for those of the last one.
        OvertakesLastOwner => "overtakes_last_owner",
        /// A node stops listening to a removed shard before it has all its messages.
        DropsLastMessages => "drops_last_messages",
        /// A node keeps its subscribers although it alone can't reach a shard.
        StaysCutOff => "stays_cut_off",
        /// A node goes on behind slots that have come from a shard to which it has never listened.
        SkipsUnknownOwner => "skips_unknown_owner",
        /// It takes portions that a leader has made without a subscription which is confirmed already.
        TakesEarlyPortions => "takes_early_portions",
        /// After a gap it confirms a subscription for which earlier messages have waited.
        ConfirmsBehindGap => "confirms_behind_gap",
        /// A shard without slots publishes what scripts without keys send.
        PublishesWithoutSlots => "publishes_without_slots",
        /// A transaction that subscribes gets no message that another shard has brought before its place.
        DropsHeldMessages => "drops_held_messages",
        /// It gets the messages of its slot's last owner, although these came before it.
        IgnoresRelease => "ignores_release",
        /// A node does not tell other shards which of their keys its clients read.
        TracksAcrossShards => "tracks_across_shards",
        /// Clients that cache keys are not told that slots are released.
        CachesReleased => "caches_released",
        /// They are not told that their empty cluster has become a shard.
        CachesEmptyCluster => "caches_empty_cluster",
        /// They are not told that the leader of another shard is lost, and with it the list of their keys.
        CachesOverFailover => "caches_over_failover",
        /// They are not told that a leader has learned of their prefixes only now.
        TrustsLatePrefixes => "trusts_late_prefixes",
        /// A leader forgets a key that a script has read, at the word of a node that does not know of that yet.
        ForgetsScriptReads => "forgets_script_reads",
        /// Such a client is not told to drop a relayed reply of whose keys it will hear nothing.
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
        /// S2: `MOVED` names the first shard, whichever has the slot.
        RedirectsToFirst => "redirects_to_first",
        /// S3: a shard is taken off the plan while another one goes by an earlier plan.
        ForgetsShardEarly => "forgets_shard_early",
        /// S3: a leader does not tell its plan to a shard that goes by an earlier one.
        KeepsPlanToItself => "keeps_plan_to_itself",
        /// S3: a shard is taken off while another one waits for its word that slots have arrived.
        ForgetsAwaitedShard => "forgets_awaited_shard",
        /// S3: the plan keeps the members that a shard had when it joined.
        PlansOldMembers => "plans_old_members",
        /// S6: a round begins while batches of the last one are out.
        OverlapsRounds => "overlaps_rounds",
        /// S6: a shard goes on behind a request that it has refused.
        PassesRefused => "passes_refused",
        /// S4: a leader still takes what comes on an earlier link of a guest.
        KeepsEarlierLink => "keeps_earlier_link",
        /// A node gives its name to a cluster that is to join, which may be a shard already.
        NamesItselfEarly => "names_itself_early",
        /// A node goes on with a slow search for a shard although it has got new addresses.
        KeepsStaleDial => "keeps_stale_dial",
        /// S4: a leader says that relayed writes were not carried out, although they were.
        ForgetsReceipts => "forgets_receipts",
        /// S4: it says so although it may lack their receipt.
        TrustsMissingReceipts => "trusts_missing_receipts",
        /// S4: it says what became of them before it has committed its log.
        AnswersInquiryEarly => "answers_inquiry_early",
        /// S4: it answers a relayed read without being confirmed.
        RelaysUnconfirmed => "relays_unconfirmed",
        /// S4: it carries out relayed writes that add data, although it has no room.
        HostsWhenFull => "hosts_when_full",
        /// The leader of one of several shards has no room, and takes the writes of its members.
        LeadsWhenFull => "leads_when_full",
        /// S7: a new leader of the first shard logs a user that an earlier one has deleted.
        RevivesUsers => "revives_users",
        /// S7: a node outside the first shard fetches scripts only on a new link.
        IgnoresRounds => "ignores_rounds",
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
        /// S5: it imports slots although it has no room.
        ImportsWhenFull => "imports_when_full",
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
        /// S10: values lose their expiry when they move.
        MovesWithoutExpiry => "moves_without_expiry",
        /// S10: a shard keeps the keys of slots that have left it.
        KeepsLeftovers => "keeps_leftovers",
        /// S10: a member flushes a database while slots move.
        FlushesMoving => "flushes_moving",
        /// S10: it flushes a database although it has got slots that the same request has flushed elsewhere.
        FlushesLevelsTwice => "flushes_levels_twice",
        /// S10: a leader lets slots move right after a flush.
        MovesBehindFlush => "moves_behind_flush",
        /// S8: a cluster serves databases 1 and 2 until it has committed that it is a shard.
        WritesWhileJoining => "writes_while_joining",
        /// S8: it agrees to be a shard while a member is away.
        JoinsWithoutMember => "joins_without_member",
        /// S8: it gets slots although it has taken writes while it agreed.
        JoinsWithKeys => "joins_with_keys",
        /// S6: a request for several shards overtakes a forwarded write that is in doubt.
        SplitsPastFence => "splits_past_fence",
        /// S11: a shard serves after a disaster recovery start, before it has compared its layout with the others.
        ServesUnsure => "serves_unsure",
        /// S11: it goes on serving although others know later owners, or a later plan.
        IgnoresLaterOwners => "ignores_later_owners",
        /// S11: it drops slots that no other shard has.
        DropsUnclaimed => "drops_unclaimed",
        /// S11: it does not say that it has lost slots.
        HidesOrphans => "hides_orphans",
        /// S11: a cluster without a layout serves all slots although running shards list it.
        IgnoresReminders => "ignores_reminders",
    }
}
