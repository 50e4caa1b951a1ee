//! The exhaustive search: no order of events breaks an invariant, and with a planted bug some order
//! does.
//!
//! `cargo test -p sim explore -- --nocapture` prints the number of states of each setup. `cargo run
//! --release -p sim -- --explore` also completes the searches that are cut short here.

use explore::{Found, explore, setups};

/// Larger setups are cut at this number of states, so that the test takes less than a minute.
const STATES_MAX: usize = 10_000;
/// More than any setup in `COMPLETE` has.
const WHOLE_MAX: usize = 60_000;

/// The setups that are searched completely.
const COMPLETE: &[&str] = &[
    "data lost",
    "drop",
    "fast read",
    "fast read of nothing",
    "forwarded",
    "old confirmation",
    "own write",
    "power failure",
    "slow disk",
    "stale read",
    "takeover",
];

/// A search copies nodes all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn no_order_of_events_breaks_an_invariant() {
    let mut states = 0;
    for setup in setups::SMALL {
        let whole = COMPLETE.contains(&setup.name);
        let found = explore(setup, if whole { WHOLE_MAX } else { STATES_MAX });
        let Found { states: count, steps, depth, complete, violation, .. } = found;
        println!(
            "{:28} {count:6} states, {steps:6} steps, {depth:2} deep, {}",
            setup.name,
            if complete { "complete" } else { "cut" },
        );
        if let Some(violation) = violation {
            panic!("{}: {violation}", setup.name);
        }
        assert!(complete || !whole, "{} is cut", setup.name);
        states += count;
    }
    println!("{states} states in all");
    assert!(states >= 100_000, "only {states} states");
}

#[test]
fn the_members_change_and_no_order_of_events_breaks_an_invariant() {
    for setup in setups::CHANGES {
        let Found { states, changed, complete, violation, .. } = explore(setup, STATES_MAX);
        println!("{:28} {states:6} states, {changed:6} after the change", setup.name);
        if let Some(violation) = violation {
            panic!("{}: {violation}", setup.name);
        }
        assert!(complete, "{} is cut", setup.name);
        assert!(changed > 0, "{}: the change is never complete", setup.name);
    }
}

mod planted {
    use super::{explore, setups};
    use base::probe::{Mutant, plant};

    /// Each planted bug, and the setup that shows it.
    const SHOWN: &[(Mutant, &str)] = &[
        (Mutant::AcceptIgnoresPromised, "old leader returns"),
        (Mutant::DroppedEarly, "drop"),
        (Mutant::FollowerReadNewest, "slow disk"),
        (Mutant::NoIncarnationCheck, "acknowledged and forgotten"),
        (Mutant::NoReproposal, "takeover"),
        (Mutant::PromiseNotDurable, "leader restarts"),
        (Mutant::QuorumOffByOne, "takeover"),
        (Mutant::ReadUnconfirmed, "stale read"),
        (Mutant::RecoversFromFew, "power failure"),
        (Mutant::RecoveryDropsPromise, "promise lost"),
        (Mutant::RecoveryKeepsDisk, "drop and power failure"),
        (Mutant::UnknownRetried, "forwarded"),
        (Mutant::VotesAtOnce, "data lost"),
    ];
    /// None of them takes more than 99,965.
    const STATES_MAX: usize = 150_000;

    #[test]
    fn planted_bugs_are_found() {
        let mut survivors = Vec::new();
        for (mutant, name) in SHOWN {
            let setup = setups::named(name).expect("a setup of that name");
            plant(Some(*mutant));
            let found = explore(setup, STATES_MAX);
            plant(None);
            match found.violation {
                Some(violation) => println!(
                    "{:30} {name}: {} states, {} steps: {}",
                    mutant.name(),
                    found.states,
                    violation.steps.len(),
                    violation.reason,
                ),
                None => survivors.push(mutant.name()),
            }
        }
        assert_eq!(survivors, [""; 0], "these do not show");
    }
}
