//! Plants a bug for each rule of shards, and checks that the test of that rule then fails.

use std::panic::catch_unwind;

use base::probe::{Mutant, plant};

/// Declares a test for each module, from its planted bugs and the tests that find them.
macro_rules! found_by {
    ($($module:ident { $($bug:ident => $test:ident,)+ })+) => {$(
        #[test]
        fn $module() {
            assert_eq!(survivors(&[$((Mutant::$bug, crate::$module::$test),)+]), []);
        }
    )+};
}

fn survivors(tests: &[(Mutant, fn())]) -> Vec<Mutant> {
    let survives = |(bug, test): &&(Mutant, fn())| {
        plant(Some(*bug));
        let has_passed = catch_unwind(test).is_ok();
        plant(None);
        has_passed
    };
    tests.iter().filter(survives).map(|(bug, _)| *bug).collect()
}

found_by! {
    full_shards {
        LeadsWhenFull => nor_do_those_of_a_member_that_has_let_the_write_pass,
        ImportsWhenFull => it_takes_no_other_slots_until_it_has_room,
    }
    groups {
        PassesNothingOn => clusters_that_cannot_reach_each_other_settle_it_through_a_third,
        GenerationIgnoresTime => every_chain_of_promotions_ends_with_the_last_one_open,
        DetachedStaysInGroup => a_detached_cluster_neither_fences_nor_is_fenced,
        HandsOverTwice => a_source_hands_over_to_only_one_standby,
    }
    moving_levels {
        GivesUnready => the_leader_of_the_owner_may_die_at_any_step,
        TakesUnchecked => the_leader_of_the_next_owner_may_lose_its_disk_at_any_step,
        ForgetsFrozen => a_member_may_start_again_without_the_others_at_any_step,
        MovesWithoutAll => a_write_that_only_one_member_has_is_not_left_behind,
        ServesFrozen => a_write_waits_for_a_move,
        KeepsLeftovers => a_key_that_was_deleted_after_a_failed_attempt_does_not_return,
        FlushesMoving => a_flush_waits_while_keys_arrive_that_another_shard_still_owns,
        TellsUndrained => a_move_waits_for_writes_that_have_no_version_yet,
        TellsBeforeStreams => a_deletion_that_comes_late_does_not_hide_a_write_after_the_slot_has_returned,
    }
    shard_caches {
        CachesOverFailover => nothing_stays_cached_whenever_the_leader_of_its_shard_dies,
        TrustsLatePrefixes => prefixes_that_a_leader_learns_late_make_their_client_drop_all_keys,
        ForgetsScriptReads => a_key_that_a_script_has_read_again_is_not_forgotten,
        CachesReleased => a_key_that_moves_between_other_shards_is_dropped,
        CachesEmptyCluster => a_client_of_an_empty_cluster_drops_what_it_has_read_when_that_joins,
        HoldsInvalidation => an_invalidation_does_not_wait_for_the_reply_of_another_shard,
    }
    shard_libraries {
        ChangesLibrariesAlone => the_error_that_a_library_exists_waits_for_the_other_shards,
        KeepsOwnLibraries => a_cluster_that_joins_has_the_libraries_in_place_of_its_own_before_it_is_given_slots,
        JoinsWithoutLibraries => a_cluster_that_joins_has_the_libraries_in_place_of_its_own_before_it_is_given_slots,
        SendsUncommittedLibraries => a_change_that_the_first_shard_does_not_commit_is_not_copied,
    }
    shard_links {
        KeepsFirstMembers => a_starting_node_finds_a_shard_whose_members_were_all_replaced,
        NamesItselfEarly => a_shard_that_is_added_again_under_another_address_keeps_its_links,
        KeepsStaleDial => a_node_that_learns_the_members_of_a_new_shard_dials_them_at_once,
        KeepsPlanToItself => a_shard_that_misses_a_plan_gets_it_from_the_one_that_gives_it_slots,
    }
    shard_messages {
        KeepsStreamsOfOldId => subscribers_are_counted_and_served_after_their_shard_gets_another_number,
        UnsubscribesEarly => the_answer_to_unsubscribe_follows_the_earlier_messages_of_other_shards,
        FeedsUncommitted => a_message_that_a_failover_takes_back_reaches_no_other_shard,
        ConfirmsByOwnLog => a_subscriber_gets_exactly_the_messages_that_have_counted_it,
        PassesUnconfirmed => a_subscriber_gets_exactly_the_messages_that_have_counted_it,
        DropsLastMessages => a_channel_keeps_its_order_and_its_last_messages_when_its_shard_is_removed,
        OvertakesLastOwner => a_channel_keeps_its_order_and_its_last_messages_when_its_shard_is_removed,
        SkipsUnknownOwner => a_node_that_has_missed_a_whole_shard_closes_its_subscribers,
        TakesEarlyPortions => a_subscription_that_has_not_waited_for_a_shard_misses_none_of_its_messages,
        ConfirmsBehindGap => a_subscription_that_waits_for_a_shard_does_not_span_a_snapshot,
        HidesFeedGap => after_a_partition_a_subscriber_gets_all_messages_or_is_closed,
        StaysCutOff => a_node_that_alone_cannot_reach_a_shard_has_no_subscribers,
        PublishesWithoutSlots => a_shard_that_has_not_heard_of_its_removal_publishes_nothing_in_vain,
        TrustsRelayedReads => a_cache_on_the_cluster_port_keeps_nothing_that_was_relayed,
        WaitIgnoresRelayed => wait_counts_a_relayed_write_at_a_majority_of_its_shard,
    }
    shard_order {
        SplitsPastFence => a_request_for_several_shards_does_not_overtake_a_write_in_doubt,
        FlushesLevelsTwice => a_flush_of_database_1_or_2_does_not_come_back_to_a_shard,
        MovesBehindFlush => a_flush_of_database_1_or_2_does_not_come_back_to_a_shard,
        WritesWhileJoining => a_node_takes_no_write_for_itself_once_it_has_agreed_to_be_a_shard,
        JoinsWithoutMember => a_cluster_is_not_added_while_a_member_is_away,
        JoinsWithKeys => a_cluster_that_takes_a_write_while_it_agrees_is_refused_and_keeps_it,
    }
    shard_queued {
        DropsHeldMessages => a_message_of_another_shard_that_follows_the_read_is_not_missed,
        IgnoresRelease => it_gets_exactly_the_later_messages_while_its_slot_moves,
    }
    shard_rules {
        ServesReleased => released_slots_are_not_served,
        FlushesUnasked => a_flush_empties_no_slot_twice,
        FlushesReleased => a_flush_leaves_released_slots_to_their_next_owner,
        TellsUncommittedOwners => a_plan_that_is_lost_was_told_to_nobody,
        BelievesLastHint => an_old_hint_does_not_replace_a_newer_one,
        ForgetsShardEarly => a_shard_stays_while_another_one_may_give_it_slots,
        ForgetsAwaitedShard => a_shard_stays_while_another_one_waits_for_its_word,
        ForgetsReceipts => a_write_whose_reply_is_lost_is_not_repeated,
        KeepsEarlierLink => a_write_that_comes_late_on_an_earlier_link_is_dropped,
        TrustsMissingReceipts => a_shard_that_has_restarted_does_not_deny_a_write,
        AnswersInquiryEarly => a_receipt_counts_when_it_is_committed,
        RelaysUnconfirmed => a_deposed_leader_answers_no_relayed_read,
        OverlapsRounds => a_round_waits_for_all_shards,
        PassesRefused => no_request_overtakes_one_that_was_refused,
        ClearsArriving => a_flush_during_the_copy_begins_it_anew,
        ImportsOverLeftovers => a_flush_during_the_copy_begins_it_anew,
        MovesOverFlush => a_flush_during_the_copy_begins_it_anew,
        ImportsOverFlush => a_flush_of_the_next_owner_takes_no_keys_that_are_arriving,
        SaysOwnedEarly => keys_are_kept_until_their_next_owner_has_committed_that_it_is,
        ImportsOverOwned => slots_that_have_arrived_are_not_taken_again,
        ImportsOverReleased => slots_come_back_only_when_they_were_dropped,
        WatchesOverMoves => a_watch_sees_a_key_that_came_and_went_before_its_slot_moved,
        LayoutNotSynced => no_power_failure_takes_a_move_back,
    }
    shard_setbacks {
        ServesUnsure => after_a_disaster_recovery_start_a_shard_serves_only_when_it_has_compared_its_slots,
        IgnoresLaterOwners => a_shard_that_hears_of_later_owners_gives_its_slots_up_and_takes_the_later_plan,
        ForgetsLastOwner => a_leaving_shard_stays_although_one_on_older_disks_claims_its_slots,
        IgnoresSecondAssignment => two_plans_with_one_number_do_not_move_slots_back_and_forth,
        HidesOrphans => slots_that_a_shard_has_lost_are_reported_and_an_operator_gets_them_back_empty,
        DropsUnclaimed => keys_of_slots_that_no_other_shard_has_are_kept,
        IgnoresReminders => a_cluster_that_has_forgotten_that_it_is_a_shard_serves_nothing_until_it_is_one_again,
    }
    sharded_levels {
        OvertakesErrands => an_operation_for_this_shard_does_not_overtake_a_relayed_request,
        DoubtsEarly => a_write_in_doubt_does_not_replace_a_later_one,
        HostsLate => a_write_in_doubt_does_not_replace_a_later_one,
        IgnoresPauseInTurn => a_host_that_was_frozen_within_a_turn_refuses_a_write_that_is_late_by_then,
        IgnoresClockOfGuest => a_write_wins_over_earlier_ones_of_its_node_at_another_host,
        IgnoresShardsOfPeers => a_node_that_has_lost_its_disk_does_not_take_itself_for_the_only_shard,
    }
    shared_users {
        KeepsOldLogins => connections_of_the_empty_cluster_get_nothing_of_the_keys,
        JoinsWithoutUsers => a_shard_gets_no_slots_while_a_member_lacks_the_users,
        StartsWithOldUsers => a_shard_that_was_away_lets_no_deleted_user_in,
        TakesOlderRoster => a_member_that_has_heard_less_brings_no_user_back,
        RevivesUsers => a_leader_that_has_missed_a_deletion_does_not_undo_it,
        FlushesLaterLoad => a_flush_that_is_heard_of_late_spares_a_later_load,
    }
}
