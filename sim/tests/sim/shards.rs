//! Tests of the runs with shards: their oracles find planted bugs, and idle shards cost little.

use sim::event_sim::shards::Idle;

/// Any change to the node's code changes what a seed does, so the test searches for a failing seed. Each of these bugs
/// shows with one of the first few seeds.
#[cfg(feature = "mutants")]
#[test]
fn the_oracles_find_planted_bugs() {
    use base::probe::Flaw;
    use sim::{
        case::Case,
        runner::{Simulator, run_case},
    };
    for (flaw, oracle) in [
        (Flaw::FinishesUncommitted, "owners"),
        (Flaw::KeepsOwnVersions, "versions"),
        (Flaw::SendsNoTail, "linear"),
        (Flaw::IgnoresRounds, "users"),
        (Flaw::HostsWhenFull, "room"),
        (Flaw::MovesWithoutExpiry, "levels"),
        (Flaw::RedirectsToFirst, "moved"),
        (Flaw::TracksAcrossShards, "caches"),
        (Flaw::ListensFromNow, "listeners"),
    ] {
        sim::batch::plant_flaw(Some(flaw));
        let mut failures = (0..100).filter_map(|seed| {
            run_case(&Case::draw_shards(seed, None), Simulator::Event, false).failure
        });
        assert!(failures.any(|failure| failure.oracle == oracle), "{flaw:?}");
    }
}

#[test]
fn an_idle_node_has_two_links_for_each_other_shard_and_little_traffic_on_them() {
    let [_, leader] = Idle::measure(12, 1).unwrap();
    assert_eq!(leader.links[1], 2 * 11);
    assert!((1..500).contains(&(leader.bytes[1] / leader.links[1])), "{leader:?}");
}
