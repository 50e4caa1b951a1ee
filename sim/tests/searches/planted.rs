//! The oracles find planted bugs. Any change to the code changes what a seed does, so these tests search for a failing
//! seed.

use base::probe::Mutant;
use sim::{
    case::{
        Case, Fault, FaultKind, Feature, MoveStep, OlderDisks, Options, Severity, Shards, When,
    },
    oracle::Kind,
    runner::{Simulator, run_case},
};

#[test]
fn the_oracles_for_shards_find_planted_bugs() {
    for (mutant, oracle) in [
        (Mutant::FinishesUncommitted, "owners"),
        (Mutant::KeepsOwnVersions, "versions"),
        (Mutant::SendsNoTail, "linear"),
        (Mutant::IgnoresRounds, "users"),
        (Mutant::HostsWhenFull, "room"),
        (Mutant::MovesWithoutExpiry, "levels"),
        (Mutant::RedirectsToFirst, "moved"),
        (Mutant::TracksAcrossShards, "caches"),
        (Mutant::ListensFromNow, "listeners"),
        (Mutant::AnswersBeforeCopies, "functions"),
        (Mutant::RunsAbandonedWrites, "late"),
        (Mutant::WaitIgnoresRelayed, "waited"),
        (Mutant::FollowsDivergedLeader, "diverged"),
    ] {
        base::probe::plant(Some(mutant));
        let mut failures = (0..150).filter_map(|seed| {
            run_case(&Case::draw_shards(seed, None), Simulator::Event, false).failure
        });
        assert!(failures.any(|failure| failure.oracle == oracle), "{mutant:?}");
    }
}

/// Few drawn cases show this bug. The disks must be copied when the first shard lists a second one and still has all
/// slots, and the second shard must stay until the end.
#[test]
fn the_oracle_for_older_disks_finds_a_shard_that_serves_too_early() {
    let draw = |seed| {
        let case = Case::draw_with(seed, Options::with(&[Feature::Shards]));
        let older_disks = Some(OlderDisks::OfShard { after_steps: 9 + seed % 4, is_cold: true });
        let shards =
            case.shards.clone().map(|it| Shards { older_disks, commands: 2, workers: 1, ..it });
        Case { faults: Vec::new(), oversized: None, shards, ..case }
    };
    let failure = |case: &Case| run_case(case, Simulator::Event, false).failure;
    base::probe::plant(Some(Mutant::ServesUnsure));
    let mut cases = (0..1000).map(draw);
    let found = cases.find(|case| failure(case).is_some_and(|it| it.oracle == "older disks"));
    base::probe::plant(None);
    assert_eq!(found.as_ref().map(failure), Some(None));
}

/// A link stalls while a message is on its way, so the leader learns of the UNSUBSCRIBE before it sends that again.
#[test]
fn the_oracle_for_subscribers_finds_an_early_reply_to_unsubscribe() {
    let draw = |seed| {
        let case = Case::draw_with(seed, Options::with(&[Feature::Shards, Feature::PubSub]));
        let when = When::OnStep { step: MoveStep::DropCommitted, nth: 1, after_ms: 0 };
        let stall = |node| Fault {
            when: when.clone(),
            for_ms: 600,
            kind: FaultKind::StalledLinks { node },
        };
        let shards = case.shards.clone().map(|it| Shards { severity: Severity::Severe, ..it });
        Case { faults: [0, case.cluster_size()].map(stall).to_vec(), shards, ..case }
    };
    let failure = |case: &Case| run_case(case, Simulator::Event, false).failure;
    base::probe::plant(Some(Mutant::UnsubscribesEarly));
    let found = (0..150).map(draw).find(|case| {
        failure(case).is_some_and(|it| it.detail.contains("has unsubscribed without"))
    });
    base::probe::plant(None);
    assert_eq!(found.as_ref().map(failure), Some(None));
}

#[test]
fn the_oracles_for_following_find_planted_bugs() {
    let draw = |seed| Case::draw_with(seed, Options::with(&[Feature::Following]));
    for (mutant, oracle) in [
        (Mutant::CopyEmptiesTarget, "copy"),
        (Mutant::FollowsMovedKeys, "copy"),
        (Mutant::LagPassesForCurrent, "age"),
        (Mutant::OpensBeforeFence, "cut-over"),
        (Mutant::ResumesAfterGap, "copy"),
    ] {
        let failure = |case: &Case| run_case(case, Simulator::Event, false).failure;
        let reshards = |case: &Case| case.following.iter().any(|it| it.reshards_at_ms.is_some());
        let mut cases =
            (0..200).map(draw).filter(|it| reshards(it) == (mutant == Mutant::FollowsMovedKeys));
        base::probe::plant(Some(mutant));
        let found = cases.find(|case| {
            failure(case).is_some_and(|it| (it.kind, it.oracle) == (Kind::Safety, oracle))
        });
        base::probe::plant(None);
        assert_eq!(found.as_ref().map(failure), Some(None), "{mutant:?}");
    }
}
