//! The oracles find planted bugs. Any change to the code changes what a seed does, so these tests search for a failing
//! seed.

use base::probe::Mutant;
use sim::{
    case::{Case, Feature, Options},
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
    ] {
        base::probe::plant(Some(mutant));
        let mut failures = (0..100).filter_map(|seed| {
            run_case(&Case::draw_shards(seed, None), Simulator::Event, false).failure
        });
        assert!(failures.any(|failure| failure.oracle == oracle), "{mutant:?}");
    }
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
