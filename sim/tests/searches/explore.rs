//! Tests of the exhaustive search: no order of events breaks an invariant, and with a planted bug some order does.
//!
//! `cargo test -p sim --test searches explore -- --nocapture` prints the number of states of each setup.
//! `cargo run --release -p sim -- --explore --large` searches larger ones.

use explore::{Found, Setup, explore, setups};

/// Limit on the states of a search, higher than any small setup needs.
const STATES_MAX: usize = 40_000;

/// A search clones nodes all the time, so it needs a fast allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Searches a setup completely. Panics on a violation, or if the search reaches the limit on states.
fn search(setup: &Setup) -> Found {
    let found = explore(setup, STATES_MAX);
    let Found { states, steps, depth, .. } = found;
    println!("{:28} {states:6} states, {steps:6} steps, {depth:2} deep", setup.name);
    if let Some(violation) = &found.violation {
        panic!("{}: {violation}", setup.name);
    }
    assert!(found.complete, "{} is cut", setup.name);
    found
}

#[test]
fn no_order_of_events_breaks_an_invariant() {
    let mut states = 0;
    for setup in setups::SMALL {
        let found = search(setup);
        assert!(found.recovered > 0, "{}: the cluster never gets over its faults", setup.name);
        states += found.states;
    }
    println!("{states} states in all");
    assert!(states >= 50_000, "only {states} states");
}

#[test]
fn the_members_change_and_no_order_of_events_breaks_an_invariant() {
    for setup in setups::CHANGES {
        assert!(search(setup).changed > 0, "{}: the change is never complete", setup.name);
    }
}

mod planted {
    use super::{STATES_MAX, explore, setups};
    use base::probe::{Mutant, plant};

    /// Each planted bug, and the name of the setup that exposes it.
    const MUTANTS: &[(Mutant, &str)] = &[
        (Mutant::ForwardedTwice, "forwarded"),
        (Mutant::LeaderUnconfirmed, "stale read"),
        (Mutant::NoUndo, "old leader returns"),
        (Mutant::QuorumReadNoWriteBack, "quorum reads"),
        (Mutant::QuorumReadOne, "quorum reads"),
        (Mutant::ReadsWithoutIndex, "follower reads"),
        (Mutant::RetriesUncommitted, "forwarded to the dead"),
        (Mutant::ShowsUncommitted, "own write"),
        (Mutant::TakesEarlierReplies, "forwarder restarts"),
        (Mutant::VersionIgnoresSeen, "quorum writes"),
        (Mutant::VotesAtOnce, "quorum loses data"),
        (Mutant::AbsenceUncommitted, "own deletion"),
        (Mutant::AcksMemory, "slow disks"),
        (Mutant::CountsOwnMemory, "slow disks"),
        (Mutant::AnnouncesMemory, "forwarded to slow disks"),
        (Mutant::CommitsFromMemory, "forwarded to slow disks"),
        (Mutant::AnnouncesWithoutQuorum, "forwarded among five"),
        (Mutant::ReadIndexBelowAnnounced, "follower commits"),
        (Mutant::FollowsDeposedLeader, "old leader returns"),
        (Mutant::RecoveringCounts, "leader loses data"),
        (Mutant::ReadIndexBeforeCommit, "takeover"),
        (Mutant::VotesForAnyLog, "takeover"),
    ];

    /// Returns whether the search of the setup `name` finds the planted bug. If so, prints how soon.
    fn is_found(bug: &str, name: &str) -> bool {
        let found = explore(setups::named(name).expect("a setup of that name"), STATES_MAX);
        let Some(violation) = found.violation else { return false };
        let (states, steps) = (found.states, violation.steps.len());
        println!("{bug:30} {name:27} {states:7} {steps:6}  {}", violation.reason);
        true
    }

    #[test]
    fn planted_bugs_are_found() {
        let mut survivors = Vec::new();
        for (mutant, name) in MUTANTS {
            plant(Some(*mutant));
            survivors.extend((!is_found(mutant.name(), name)).then_some(mutant.name()));
        }
        plant(None);
        assert_eq!(survivors, [""; 0], "these do not show");
    }
}
