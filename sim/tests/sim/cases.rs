//! The regression cases in `sim/cases`: all must pass. Each case of a planted bug must fail with that bug.

use std::{fs, path::PathBuf};

use base::probe::Mutant;
use sim::{
    case::{Case, Feature, Features, Options},
    mutants::mismatches,
    runner::{Simulator, run_twice},
};

/// This case is in `exact`, because `--near` would vary it. If the new directory logs the formation
/// before it moves, its history looks exactly like that of a copy, and it is rightly fenced.
#[test]
fn a_new_directory_that_moves_does_not_take_itself_for_a_copy() {
    let case =
        Case::from_json(include_str!("../../cases/exact/new_disk_moves.json")).expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The machine dies during a disaster recovery start in a joint configuration.
#[test]
fn a_rescue_goes_on_without_a_joining_member_that_the_election_needs() {
    let case = Case::from_json(include_str!("../../cases/exact/joining_member_dies.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The node starts twice from the same state of its disk, with a clock that is behind its last incarnation.
#[test]
fn a_node_on_a_disk_snapshot_ignores_the_replies_to_its_previous_run() {
    let case = Case::from_json(include_str!("../../cases/exact/snapshot_after_a_clock_jump.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The oversized index needs many round trips, and must not count against the room for oversized writes.
#[test]
fn an_index_on_a_slow_link_is_built_before_the_next_check() {
    let case = Case::from_json(include_str!("../../cases/exact/index_on_a_slow_link.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// A late copy of the ACL file gets a content that the others have skipped, and then the next one. Both changes are
/// committed in one turn, so the older content that follows them has not come back by itself.
#[test]
fn two_changes_of_the_acl_file_may_be_committed_together() {
    let case = Case::from_json(include_str!("../../cases/exact/acl_file_commits_together.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The link to the preferred member breaks just before the leader hands over to it. That member's clients are served
/// only once the third member leads.
#[test]
fn a_transfer_over_a_broken_link_does_not_delay_the_next_one() {
    let case = Case::from_json(include_str!("../../cases/exact/link_breaks_before_transfer.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The member that is to stay loses power just after it has proposed the joint configuration.
#[test]
fn the_status_advises_a_rescue_if_a_pair_is_stuck_in_a_removal() {
    let case = Case::from_json(include_str!("../../cases/exact/pair_is_stuck_in_a_removal.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The data are far above their limit, and the quorum database has few keys. Repeated deletions of those would fill
/// the narrow links, so that no leader stays.
#[test]
fn a_key_is_not_evicted_again_while_its_deletion_waits_for_a_majority() {
    let case = Case::from_json(include_str!("../../cases/exact/eviction_on_narrow_links.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_removed_node_of_the_last_release_stops() {
    let case = Case::from_json(include_str!("../../cases/exact/old_release_is_removed.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_transaction_that_begins_while_a_node_loads_does_not_run_in_part() {
    let case = Case::from_json(include_str!("../../cases/exact/multi_while_loading.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_freeze_within_a_turn_does_not_shorten_a_client_pause() {
    let case =
        Case::from_json(include_str!("../../cases/exact/client_pause_at_a_frozen_node.json"))
            .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn the_history_of_a_single_node_keeps_its_entries_if_a_repair_loses_the_term() {
    let case = Case::from_json(include_str!("../../cases/exact/repair_loses_the_term.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_cut_that_removes_nothing_acknowledged_is_no_loss_on_an_unreadable_disk() {
    let case = Case::from_json(include_str!("../../cases/exact/cut_on_an_unreadable_disk.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// In every fourth seed with leases, the leader is deposed while clients read from it.
#[test]
fn leases_allow_a_stale_read_only_if_the_clocks_exceed_their_bound() {
    let failure = |seed, drift_ppm: i64| {
        let without = Features::of(Feature::ALL);
        let mut case =
            Case::draw_with(seed, Options { without, ..Options::with(&[Feature::Leases]) });
        let leases = case.config.leases.as_mut().expect("the case has leases");
        (leases.durations_ms, leases.drifts_ppm) =
            (vec![1000], vec![-drift_ppm, drift_ppm, drift_ppm]);
        run_twice(&case, Simulator::Event).failure
    };
    let is_stale =
        |seed: &u64| failure(*seed, 700_000).is_some_and(|found| found.oracle == "linear");
    let seed = (1..2000).step_by(4).find(is_stale).expect("a stale read");
    assert_eq!(failure(seed, 100_000), None);
}

fn cases_with_a_lagging_disk() -> impl Iterator<Item = Case> {
    (77..3000).step_by(100).map(Case::draw)
}

#[test]
fn no_request_fails_while_one_disk_lags() {
    for case in cases_with_a_lagging_disk().take(6) {
        assert!(case.has_only_a_lagging_disk(), "{case}");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None, "{case}");
    }
}

#[test]
fn errors_while_one_disk_lags_are_found() {
    use base::probe::plant;
    use sim::runner::run_case;

    for mutant in [Mutant::IgnoresCatchUp, Mutant::WaitsForHungDisk] {
        plant(Some(mutant));
        let failure = cases_with_a_lagging_disk()
            .find_map(|case| run_case(&case, Simulator::Event, false).failure);
        plant(None);
        assert_eq!(failure.map(|failure| failure.oracle), Some("handover"), "{}", mutant.name());
    }
}

/// The follower has reported that it lacks a link to the leader, and becomes busy before the next heartbeat.
#[test]
fn the_outdated_report_of_a_busy_follower_causes_no_election() {
    let case = Case::from_json(include_str!("../../cases/exact/busy_after_connecting.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// The leader's disk delays a follower's subscription for longer than the request timeout.
#[test]
fn a_subscription_waits_for_the_slow_disk_of_the_leader() {
    let case = Case::from_json(include_str!("../../cases/exact/subscription_and_slow_disk.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// A cluster agrees to become a shard, and loses its leader before the first shard has listed its members.
#[test]
fn strong_databases_needs_the_unlisted_members_of_a_joining_shard() {
    let case = Case::from_json(include_str!("../../cases/exact/switch_while_a_shard_joins.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// A user is revoked just before the second shard joins, and then reads a key that has moved there.
#[test]
fn a_shard_joins_only_with_the_latest_users() {
    let case = Case::from_json(include_str!("../../cases/exact/revocation_during_a_join.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

/// A cluster joins again with a new id, and then a member restarts with the old id as its committed state.
#[test]
fn the_operator_does_not_wipe_a_shard_that_has_joined_again() {
    let case = Case::from_json(include_str!("../../cases/exact/restart_after_joining_again.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn the_archive_gets_a_record_between_its_last_entry_and_the_next_segment() {
    let case = Case::from_json(include_str!("../../cases/exact/record_ends_a_segment.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn the_archive_may_have_keys_that_a_repair_has_dropped() {
    let case = Case::from_json(include_str!("../../cases/exact/archive_beside_a_repair.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_frozen_leader_wakes_after_another_has_run_its_request() {
    let case = Case::from_json(include_str!("../../cases/exact/frozen_leader_wakes.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_backup_keeps_a_key_whose_newer_write_was_only_on_a_lost_node() {
    let case = Case::from_json(include_str!("../../cases/exact/backup_loses_its_first_node.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn wait_may_count_a_node_that_has_collected_the_tombstone_of_a_later_delete() {
    let case = Case::from_json(include_str!("../../cases/exact/deleted_during_wait.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_leader_without_a_majority_counts_no_uncommitted_keys() {
    let case = Case::from_json(include_str!("../../cases/exact/cut_off_leader_counts_keys.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Turmoil).failure, None);
}

/// The node writes one element of the reply in each of its slow turns, which takes longer than a cluster may take to
/// settle.
#[test]
fn the_last_read_of_a_long_queue_may_take_a_turn_for_each_element() {
    let case = Case::from_json(include_str!("../../cases/exact/queue_read_in_slices.json"))
        .expect("a case");
    let report = run_twice(&case, Simulator::Event);
    assert_eq!(report.failure, None);
    let settled_at_ms = case.quiet_at_ms() + report.settled_ms.expect("it has settled");
    assert!(report.simulated_ms > settled_at_ms + case.settle_ms(), "the read is no longer slow");
}

#[test]
fn turmoil_accepts_a_missing_write_that_was_saved_as_unmerged() {
    let case =
        Case::from_json(include_str!("../../cases/exact/unmerged_write.json")).expect("a case");
    assert_eq!(run_twice(&case, Simulator::Turmoil).failure, None);
}

#[test]
fn each_planted_bug_has_a_regression_case_and_a_line_in_the_kill_table() {
    let home = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let table = fs::read_to_string(home.join("KILLS.md")).expect("the kill table");
    let open = open(&table);
    let mismatches = mismatches(&table);
    let unknown: Vec<&String> = mismatches.iter().filter(|name| !open.contains(name)).collect();
    assert_eq!(unknown, [""; 0], "see the head of KILLS.md");
    assert!(!table.contains("SURVIVED"), "a planted bug survives");
    let of_cases = |mutant: &&Mutant| !open.iter().any(|other| other == mutant.name());
    for mutant in Mutant::IN_KILL_TABLE.iter().filter(of_cases) {
        let path = home.join(format!("cases/{}.json", mutant.name()));
        assert!(path.is_file(), "{} has no regression case", mutant.name());
    }
}

/// Returns the planted bugs that have no regression case. `sim/KILLS.md` lists them under "Open".
fn open(table: &str) -> Vec<String> {
    let part = table.split("\n## Open\n").nth(1).unwrap_or_default();
    part.lines().filter_map(|line| line.strip_prefix("- ")).map(str::to_owned).collect()
}

#[test]
fn each_planted_bug_fails_its_regression_case() -> Result<(), String> {
    use base::probe::plant;
    use sim::runner::{catch_panics, run_case};

    catch_panics();
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("cases");
    let mut survivors = Vec::new();
    let table = include_str!("../../KILLS.md");
    let open = open(table);
    println!("{} planted bugs, of which {} are open", Mutant::IN_KILL_TABLE.len(), open.len());
    let of_cases = |mutant: &&Mutant| !open.iter().any(|other| other == mutant.name());
    for mutant in Mutant::IN_KILL_TABLE.iter().filter(of_cases) {
        let path = folder.join(format!("{}.json", mutant.name()));
        let text = fs::read_to_string(&path).expect("each planted bug has a case");
        let case = Case::from_json(&text).expect("a case");
        plant(Some(*mutant));
        let report = run_case(&case, Simulator::Event, false);
        plant(None);
        if report.failure.is_none() {
            survivors.push(mutant.name());
        }
    }
    // Returned, not asserted, because `catch_panics` hides the message of a panic.
    if survivors.is_empty() {
        Ok(())
    } else {
        Err(format!("these planted bugs pass their cases: {survivors:?}"))
    }
}

/// Each of these bugs must be caught by the oracle listed with it. This shows that the oracles for queues, Pub/Sub,
/// client-side caching, tombstones, long requests, hash fields and libraries work.
const BUGS_AND_ORACLES: &[(Mutant, &str)] = &[
    (Mutant::ServesTheGone, "queue"),
    (Mutant::ServesTheSilent, "queue"),
    (Mutant::WaitsAnew, "waiters"),
    (Mutant::WakesLate, "waiters"),
    (Mutant::ConfirmsOverGap, "messages"),
    (Mutant::CountsNotResent, "messages"),
    (Mutant::DeliversByChannel, "messages"),
    (Mutant::DeliversTwice, "messages"),
    (Mutant::DeliversUncommitted, "messages"),
    (Mutant::HalfARequest, "messages"),
    (Mutant::SilentGap, "messages"),
    (Mutant::SubscribesAgain, "messages"),
    (Mutant::SubscribesAtOnce, "messages"),
    (Mutant::TakesEarlierNotes, "messages"),
    (Mutant::ForgetsTheSpared, "caches"),
    (Mutant::InvalidatesEarly, "caches"),
    (Mutant::KeepsRefusedPasses, "growth"),
    (Mutant::AppliesPiece, "log"),
    (Mutant::CommitsPiece, "log"),
    (Mutant::RetriesSuspect, "suspect"),
    (Mutant::LongTurnIsSignOfLife, "silence"),
    (Mutant::IgnoresKill, "runaway"),
    (Mutant::RunsAbandonedWrites, "thin air"),
    (Mutant::LeadsDespiteBrokenLink, "handover"),
    (Mutant::SendsReplacedEntry, "convergence"),
    (Mutant::TakesCloneForMove, "convergence"),
    (Mutant::FoundsDespiteSilence, "discovery"),
    (Mutant::IgnoresCallers, "discovery"),
    (Mutant::RemovedAddsItself, "discovery"),
    (Mutant::SetDropsAbsent, "discovery"),
    (Mutant::ServesRevokedUser, "access"),
    (Mutant::SwitchesWithoutAll, "switch"),
    (Mutant::UsersOutsideLog, "revoked"),
    (Mutant::TrustsOutdatedUsers, "revoked"),
    (Mutant::ReloadsAclFile, "acl file"),
    (Mutant::FollowsLateAclFile, "acl file"),
    (Mutant::PausesAlone, "pause"),
    (Mutant::AddsDuplicate, "exactly once"),
    (Mutant::ReadOnlyStays, "counter"),
    (Mutant::ReadOnlySkipsLease, "counter"),
    (Mutant::NamesFirstMember, "sentinel"),
    (Mutant::KeepsOversizedWrite, "room"),
    (Mutant::AdmitsEveryRequest, "process memory"),
    (Mutant::KeepsSlowReaders, "process memory"),
    (Mutant::KeepsReplayedEntries, "process memory"),
    (Mutant::IgnoresOtherWriters, "room"),
    (Mutant::StallUnnoticed, "health"),
    (Mutant::HidesFieldAlone, "linear"),
    (Mutant::OverlooksDeadlines, "expired fields"),
    (Mutant::SnapshotOmitsLibraries, "log"),
    (Mutant::StreamsUncommitted, "replica"),
    (Mutant::DumpLacksKeys, "dump"),
    (Mutant::KeepsOutdatedAppendOnlyFile, "dump"),
    (Mutant::ArchiveOverstatesTime, "archive"),
    (Mutant::SkipsFailedUpload, "archive"),
    (Mutant::UploadsAcrossGap, "archive"),
    (Mutant::UploadsUnconfirmed, "archive"),
    (Mutant::RecoversOpenEntries, "recovery"),
    (Mutant::RecoversFromNewest, "recovery"),
    (Mutant::EntryTimeGoesBack, "recovery"),
];

#[test]
fn bugs_outside_the_kill_table_fail_their_regression_cases() {
    use base::probe::plant;
    use sim::{regressions, runner::run_case};

    for &(mutant, oracle) in BUGS_AND_ORACLES {
        let path = regressions::folder().join(format!("{}.json", mutant.name()));
        let case = regressions::read(&path).expect("a case");
        plant(Some(mutant));
        let failure = run_case(&case, Simulator::Event, false).failure;
        plant(None);
        assert_eq!(failure.map(|failure| failure.oracle), Some(oracle), "{}", mutant.name());
    }
}

#[test]
fn two_slow_candidates_do_not_split_the_vote_forever() {
    let case = Case::from_json(include_str!("../../cases/exact/repeated_split_votes.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn the_stop_of_a_paused_node_lasts_until_it_has_drained() {
    let case = Case::from_json(include_str!("../../cases/exact/stop_during_a_pause.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_slow_link_stays_open_while_a_forwarded_batch_delays_its_pings() {
    let case = Case::from_json(include_str!("../../cases/exact/long_forward_on_a_slow_link.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_recovering_learner_does_not_cost_the_successor_its_election() {
    let case = Case::from_json(include_str!("../../cases/exact/recovery_during_a_transfer.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_deleted_key_stays_deleted_if_a_node_catches_up_with_a_second_source() {
    let case = Case::from_json(include_str!("../../cases/exact/source_changes_in_catch_up.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_user_is_kept_although_not_all_upgraded_members_have_met() {
    let case =
        Case::from_json(include_str!("../../cases/exact/user_created_during_an_upgrade.json"))
            .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn nodes_follow_their_acl_files_while_an_upgrade_is_unfinished() {
    let case =
        Case::from_json(include_str!("../../cases/exact/acl_file_changes_during_an_upgrade.json"))
            .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_wiped_node_with_a_slow_clock_may_write_below_a_removed_tombstone() {
    let case =
        Case::from_json(include_str!("../../cases/exact/write_below_a_removed_tombstone.json"))
            .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_cluster_has_nothing_to_archive_before_its_initial_import() {
    let case = Case::from_json(include_str!("../../cases/exact/archive_before_the_import.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn an_idle_leader_archives_the_entries_that_only_its_checkpoint_has() {
    let case = Case::from_json(include_str!("../../cases/exact/idle_after_a_checkpoint.json"))
        .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

#[test]
fn a_deposed_leader_may_run_its_own_copy_of_a_fatal_request() {
    let case =
        Case::from_json(include_str!("../../cases/exact/fatal_request_at_a_deposed_leader.json"))
            .expect("a case");
    assert_eq!(run_twice(&case, Simulator::Event).failure, None);
}

mod slow {
    use super::*;

    #[test]
    fn regression_cases_pass() {
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("cases");
        let entries = fs::read_dir(&folder).expect("the folder of cases");
        let mut paths: Vec<PathBuf> =
            entries.map(|entry| entry.expect("readable").path()).collect();
        paths.retain(|path| path.is_file());
        paths.sort();
        assert!(!paths.is_empty(), "no cases");
        for path in paths {
            let text = fs::read_to_string(&path).expect("a readable case");
            let case =
                Case::from_json(&text).unwrap_or_else(|why| panic!("{}: {why}", path.display()));
            assert!(!case.why.is_empty(), "{} does not say what it shows", path.display());
            let report = run_twice(&case, Simulator::Event);
            assert_eq!(report.failure, None, "{}", path.display());
        }
    }

    /// A crowd fills a node's memory within one turn: with the first bytes of new clients, with the replies to one
    /// batch, or with what other shards relay.
    #[test]
    fn a_crowd_stays_within_the_memory_of_a_process() {
        for json in [
            include_str!("../../cases/exact/crowd_at_other_shards.json"),
            include_str!("../../cases/exact/crowd_connects_at_once.json"),
            include_str!("../../cases/exact/crowd_reads_in_one_batch.json"),
        ] {
            let case = Case::from_json(json).expect("a case");
            assert_eq!(run_twice(&case, Simulator::Event).failure, None);
        }
    }

    #[test]
    fn a_request_that_waited_for_the_busy_leader_of_a_joining_shard_is_relayed() {
        let case = Case::from_json(include_str!("../../cases/exact/joining_leader_is_busy.json"))
            .expect("a case");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None);
    }

    /// A node of a new shard gets its first subscriber while an ownership hint still names a removed shard.
    #[test]
    fn an_outdated_hint_closes_no_subscriber() {
        let case = Case::from_json(include_str!("../../cases/exact/hint_of_a_removed_shard.json"))
            .expect("a case");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None);
    }

    /// The leader that has received CLIENT PAUSE hands over because of a FAILOVER that was sent during a runaway
    /// script.
    #[test]
    fn a_forced_failover_may_end_a_pause() {
        let case =
            Case::from_json(include_str!("../../cases/exact/pause_during_a_forced_failover.json"))
                .expect("a case");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None);
    }

    #[test]
    fn a_cluster_that_joins_again_with_a_lower_id_keeps_its_disks() {
        let case = Case::from_json(include_str!("../../cases/exact/rejoin_with_a_lower_id.json"))
            .expect("a case");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None);
    }

    /// The disks were small, and then a leader needs the one follower that has reported its disk as small.
    #[test]
    fn a_leader_learns_that_the_disks_are_ample_again() {
        let case =
            Case::from_json(include_str!("../../cases/exact/backlog_after_small_disks.json"))
                .expect("a case");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None);
    }

    /// A cut-over is killed while it extends its pause to a year, and the tool that follows subscribes after that.
    #[test]
    fn a_copy_has_no_age_while_a_pause_prevents_the_first_event() {
        let case =
            Case::from_json(include_str!("../../cases/exact/pause_before_the_first_event.json"))
                .expect("a case");
        assert_eq!(run_twice(&case, Simulator::Event).failure, None);
    }
}
