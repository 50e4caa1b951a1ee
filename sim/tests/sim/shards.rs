//! Tests of the runs with shards: cases that have failed before, and the cost of idle shards.

use base::probe::{Mutant, plant};
use sim::{
    case::Case,
    event_sim::shards::Idle,
    runner::{Simulator, run_twice},
};

use crate::regressions::failure;

/// The leader gets STRONGDATABASES while the entry that removes the last other shards is uncommitted.
#[test]
fn a_switch_of_the_databases_waits_for_shards_that_are_being_removed() {
    assert_eq!(failure(include_str!("../../cases/exact/switch_during_a_removal.json")), None);
}

#[test]
fn a_node_that_was_cut_off_finds_the_leaders_once_it_reaches_a_majority() {
    assert_eq!(failure(include_str!("../../cases/exact/dial_during_an_isolation.json")), None);
}

#[test]
fn a_leaving_leader_hands_over_although_all_disks_are_full() {
    assert_eq!(failure(include_str!("../../cases/exact/leader_leaves_a_full_shard.json")), None);
}

#[test]
fn a_script_flush_that_took_effect_is_not_reported_as_refused() {
    assert_eq!(failure(include_str!("../../cases/exact/flush_at_a_leaving_member.json")), None);
}

#[test]
fn subscribers_are_served_at_a_shard_that_joins_again() {
    for json in [
        include_str!("../../cases/exact/subscription_after_a_rejoin.json"),
        include_str!("../../cases/exact/subscriber_during_a_rejoin.json"),
    ] {
        assert_eq!(failure(json), None);
    }
}

#[test]
fn a_leader_with_a_full_disk_may_hand_over_while_a_member_is_busy() {
    assert_eq!(
        failure(include_str!("../../cases/exact/full_disk_beside_a_busy_member.json")),
        None
    );
}

#[test]
fn a_recovered_node_runs_no_waiting_request_for_the_slot_of_another_shard() {
    assert_eq!(failure(include_str!("../../cases/exact/request_before_a_recovery.json")), None);
}

#[test]
fn a_write_from_before_a_change_of_members_does_not_hold_up_a_move() {
    assert_eq!(failure(include_str!("../../cases/exact/write_back_on_a_lost_link.json")), None);
}

#[test]
fn a_node_that_was_frozen_within_a_turn_refuses_a_relayed_write_after_its_deadline() {
    assert_eq!(
        failure(include_str!("../../cases/exact/relayed_write_at_a_frozen_node.json")),
        None
    );
}

#[test]
fn a_stop_lasts_while_the_node_waits_for_a_client_to_read() {
    assert_eq!(failure(include_str!("../../cases/exact/stop_with_unread_replies.json")), None);
}

#[test]
fn a_stop_lasts_while_the_node_drains_but_no_longer_than_its_timeout() {
    let json = include_str!("../../cases/exact/stop_beside_a_wiped_member.json");
    assert_eq!(failure(json), None);
    plant(Some(Mutant::DrainsTooLong));
    let json = include_str!("../../cases/exact/stop_during_elections.json");
    assert_eq!(failure(json).map(|failure| failure.oracle), Some("drain"));
}

#[test]
fn a_standby_whose_source_is_wiped_learns_that_the_other_one_was_promoted() {
    let json = include_str!("../../cases/exact/source_wiped_before_standbys_meet.json");
    assert_eq!(failure(json), None);
}

#[test]
fn a_standby_can_discard_its_copy_for_a_wiped_source_that_was_promoted() {
    assert_eq!(failure(include_str!("../../cases/exact/wiped_source_is_promoted.json")), None);
}

#[test]
fn elections_do_not_extend_a_stop() {
    assert_eq!(failure(include_str!("../../cases/exact/stop_during_elections.json")), None);
}

#[test]
fn the_archive_does_not_go_back_when_two_deposed_leaders_upload() {
    assert_eq!(
        failure(include_str!("../../cases/exact/uploads_of_two_deposed_leaders.json")),
        None
    );
}

#[test]
fn a_shard_on_older_disks_aborts_a_move_that_it_has_forgotten() {
    let json = include_str!("../../cases/exact/open_move_of_a_rolled_back_shard.json");
    assert_eq!(failure(json), None);
}

#[test]
fn an_early_recover_takes_no_slots_from_a_shard_that_the_old_disks_do_not_know() {
    let json = include_str!("../../cases/exact/recover_before_a_later_shard_reports.json");
    assert_eq!(failure(json), None);
}

#[test]
fn a_rollback_is_noticed_although_the_leader_has_reported_its_slots_as_a_follower() {
    let json = include_str!("../../cases/exact/leader_elected_after_its_report.json");
    assert_eq!(failure(json), None);
}

#[test]
fn a_shard_on_older_disks_takes_back_what_it_has_released_to_a_removed_one() {
    assert_eq!(failure(include_str!("../../cases/exact/release_to_a_removed_shard.json")), None);
}

#[test]
fn a_new_subscriber_gets_no_overtaken_message_when_a_lost_shard_returns() {
    assert_eq!(failure(include_str!("../../cases/exact/old_message_of_a_lost_shard.json")), None);
}

#[test]
fn a_write_that_was_relayed_before_a_rollback_gets_an_answer() {
    let json = include_str!("../../cases/exact/write_relayed_before_a_rollback.json");
    assert_eq!(failure(json), None);
    plant(Some(Mutant::IgnoresInquiryFromLostLog));
    assert_eq!(failure(json).map(|failure| failure.oracle), Some("older disks"));
}

#[test]
fn a_late_copy_of_an_index_is_no_oversized_write() {
    assert_eq!(failure(include_str!("regressions/index_copied_after_the_room_was_set.json")), None);
}

#[test]
fn disks_with_an_undone_cluster_id_are_not_used_for_a_rollback() {
    assert_eq!(failure(include_str!("regressions/undone_cluster_id.json")), None);
}

#[test]
fn a_first_shard_on_older_disks_recovers_after_all_others_were_removed() {
    assert_eq!(failure(include_str!("regressions/rollback_after_the_last_removal.json")), None);
}

#[test]
fn a_drop_whose_index_is_dropped_between_its_slices_is_in_doubt() {
    let json = include_str!("regressions/index_dropped_between_slices.json");
    assert_eq!(failure(json), None);
    plant(Some(Mutant::HidesPartialDrop));
    assert_eq!(failure(json).map(|failure| failure.oracle), Some("search"));
}

#[test]
fn a_shard_on_older_disks_ends_a_move_from_a_removed_one() {
    assert_eq!(failure(include_str!("../../cases/exact/move_from_a_removed_shard.json")), None);
}

#[test]
fn a_full_shard_refuses_a_write_that_was_admitted_before_the_last_other_shard_left() {
    assert_eq!(failure(include_str!("regressions/full_after_the_last_removal.json")), None);
}

#[test]
fn shards_settle_after_the_first_has_used_a_plan_number_twice() {
    assert_eq!(failure(include_str!("regressions/one_plan_number_twice.json")), None);
}

#[test]
fn a_slot_that_older_disks_give_to_a_removed_shard_stays_with_its_owner() {
    assert_eq!(failure(include_str!("regressions/slot_given_to_a_removed_shard.json")), None);
}

#[test]
fn a_first_shard_on_older_disks_may_apply_an_acl_file_again() {
    assert_eq!(failure(include_str!("regressions/acl_file_after_older_disks.json")), None);
}

#[test]
fn a_leader_leaves_the_other_members_their_share_of_the_disk() {
    assert_eq!(failure(include_str!("regressions/strong_and_leaderless_share_a_disk.json")), None);
}

#[test]
fn a_forgotten_shard_compares_its_slots_also_after_a_power_loss() {
    assert_eq!(failure(include_str!("regressions/forgotten_after_a_power_loss.json")), None);
}

#[test]
fn a_removed_shard_routes_by_what_the_remaining_ones_report() {
    assert_eq!(failure(include_str!("regressions/hints_of_a_removed_shard.json")), None);
}

#[test]
fn a_seed_with_shards_gives_one_hash() {
    let report = run_twice(&Case::draw_shards(10, None), Simulator::Event);
    assert_eq!(report.failure, None);
    assert!(report.coverage.answered > 0);
}

#[test]
fn an_idle_node_has_two_links_for_each_other_shard_and_little_traffic_on_them() {
    let [_, leader] = Idle::measure(12, 1).unwrap();
    assert_eq!(leader.links[1], 2 * 11);
    assert!((1..500).contains(&(leader.bytes[1] / leader.links[1])), "{leader:?}");
}

mod slow {
    use super::*;

    #[test]
    fn a_leader_does_not_keep_trying_to_evict_the_keys_of_a_moving_slot() {
        assert_eq!(failure(include_str!("../../cases/exact/eviction_during_a_move.json")), None);
    }

    #[test]
    fn a_busy_leader_may_still_count_on_a_member_whose_machine_was_just_replaced() {
        assert_eq!(
            failure(include_str!("../../cases/exact/busy_leader_and_replaced_member.json")),
            None
        );
    }

    #[test]
    fn a_new_member_closes_no_later_subscriber_because_of_a_shard_that_was_removed_long_ago() {
        assert_eq!(
            failure(include_str!("../../cases/exact/subscriber_long_after_a_removal.json")),
            None
        );
    }

    #[test]
    fn subscribers_stay_when_another_shard_hands_over_to_a_new_member() {
        assert_eq!(failure(include_str!("../../cases/exact/hand_over_to_a_new_member.json")), None);
    }

    #[test]
    fn a_full_shard_refuses_slots_whose_keys_fit_into_one_message() {
        assert_eq!(
            failure(include_str!("../../cases/exact/small_slots_to_a_full_shard.json")),
            None
        );
    }

    #[test]
    fn a_removed_shard_that_never_had_slots_closes_no_subscriber() {
        assert_eq!(
            failure(include_str!("../../cases/exact/removed_shard_without_slots.json")),
            None
        );
    }

    #[test]
    fn a_removal_ends_although_a_shard_goes_back_to_older_disks() {
        assert_eq!(failure(include_str!("../../cases/exact/rollback_during_a_removal.json")), None);
    }
}
