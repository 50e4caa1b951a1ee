//! Compares the search with the brute-force definition on many small histories, and shows that the comparison would
//! expose a flaw in the search.

use std::time::Instant;

use super::{asked, bulk, history, honest, is_honest, is_linearizable, set, small};
use crate::{
    check::{
        Budget, Operation, Verdict,
        cell::{Action, Observed},
        search::{Rules, check, check_with},
    },
    command::op::{Answer, Condition},
};
use base::rng::Rng;

const HISTORIES: u64 = 10_000;

/// Also runs the search with each of its rules switched off. If the histories were too simple to expose that, the
/// agreement would prove nothing about the rule.
#[test]
fn the_search_agrees_with_the_definition_and_each_flaw_would_show() {
    let searches = [
        ("nothing", Rules::ALL),
        ("pending acts", Rules { pending_acts: false, ..Rules::ALL }),
        ("real time", Rules { real_time: false, ..Rules::ALL }),
        ("state matters", Rules { state_matters: false, ..Rules::ALL }),
    ];
    let (mut wrong, mut good, mut pending) = ([0; 4], 0, 0);
    for seed in 0..HISTORIES {
        let history = small(seed);
        let truth = is_linearizable(&history);
        assert!(truth || !is_honest(seed), "seed {seed} is honest: {history:#?}");
        for (wrong, (name, rules)) in wrong.iter_mut().zip(&searches) {
            let verdict = check_with(&history, &Budget::default(), rules);
            let differs = truth != (verdict == Verdict::Linearizable);
            assert!(!differs || *name != "nothing", "seed {seed}: {history:#?}");
            *wrong += u64::from(differs);
        }
        good += u64::from(truth);
        pending += u64::from(history.operations().iter().any(|operation| operation.end.is_none()));
    }
    println!("{good} linearizable of {HISTORIES}; {pending} with pending operations");
    assert!(good > 1_000 && HISTORIES - good > 1_000 && pending > 1_000);
    for ((name, _), wrong) in searches.iter().zip(wrong).skip(1) {
        println!("without {name}: {wrong} verdicts wrong");
        assert!(wrong >= 50, "without {name}: {wrong} verdicts wrong");
    }
}

/// Prints how long the searches take, but asserts nothing about the times.
#[test]
fn long_histories() {
    let mut operations = honest(&mut Rng::new(1), 10_000, 8, 1_000_000);
    let started = Instant::now();
    assert_eq!(check(&history(operations.clone()), &Budget::default()), Verdict::Linearizable);
    println!("{} operations in {:?}", operations.len(), started.elapsed());

    // Append a lost write at the very end. A deletion that came late enough could explain it, so the search has to
    // explore everything that it can reach.
    let last = operations.iter().filter_map(|operation| operation.end).max().expect("some end");
    let write = (last + 1, set(b"last", Condition::Always), Answer::Ok);
    for (start, action, answer) in [write, (last + 3, Action::Get, bulk("other"))] {
        let (end, op, outcome) = (Some(start + 1), asked(action), Some(Observed(answer)));
        operations.push(Operation { start, end, op, outcome, client: None });
    }
    let started = Instant::now();
    let verdict = check(&history(operations), &Budget::default());
    println!("the same with a lost write in {:?}", started.elapsed());
    let Verdict::Violation(violation) = verdict else { panic!("a lost write") };
    assert_eq!(violation.operations, [10_001], "{violation}");
}
