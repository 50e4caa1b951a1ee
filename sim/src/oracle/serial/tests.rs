//! Tests of the serializability oracle, with synthetic histories that must pass or fail.

use super::*;
use crate::{
    chance::Chance,
    oracle::{Replica, State},
};
use model::Keys;

fn names(keys: &str) -> Vec<String> {
    keys.chars().map(String::from).collect()
}

/// Requests that start together are one pipeline.
fn entry(op: Op, (start_us, end_us): (u64, u64), outcome: Outcome) -> Entry {
    Entry { client: start_us as usize, node: 0, db: 0, op, start_us, end_us: Some(end_us), outcome }
}

/// Builds a list reply. An empty string stands for a missing value.
fn list(values: &[&str]) -> Outcome {
    let value = |value: &&str| (!value.is_empty()).then(|| value.as_bytes().to_vec());
    Outcome::List(values.iter().map(value).collect())
}

fn mset(keys: &str, value: &str, span: (u64, u64), outcome: Outcome) -> Entry {
    entry(Op::MSet { keys: names(keys), value: value.to_owned() }, span, outcome)
}

fn write(key: &str, value: &str, span: (u64, u64)) -> Entry {
    entry(Op::Set { key: key.to_owned(), value: value.to_owned() }, span, Outcome::Done)
}

fn mget(keys: &str, values: &[&str], span: (u64, u64)) -> Entry {
    entry(Op::MGet { keys: names(keys) }, span, list(values))
}

/// Returns whether the oracle rejects the history. Panics if the oracle is undecided.
fn wrong(history: &[Entry]) -> bool {
    let observed = Observed { history: history.to_vec(), ..Observed::default() };
    let checked = check(&observed);
    assert_ne!(checked, Ok(Histories::UNDECIDED), "undecided");
    checked.is_err()
}

#[test]
fn half_of_a_write_is_found_though_each_key_is_linearizable() {
    for outcome in [Outcome::Done, Outcome::InDoubt] {
        let seen =
            |values| vec![mset("ab", "v", (1, 9), outcome.clone()), mget("ab", values, (2, 3))];
        assert!(!wrong(&seen(&["", ""])) && !wrong(&seen(&["v", "v"])));
        let history = seen(&["v", ""]);
        assert!(wrong(&history));
        let checked = linear::check(&Observed { history, ..Observed::default() });
        assert_eq!(checked.map(|histories| histories.undecided), Ok(0));
    }
    assert!(wrong(&[mset("ab", "v", (1, 2), Outcome::Refused), mget("ab", &["v", "v"], (3, 4))]));
}

#[test]
fn all_readers_see_unrelated_writes_in_one_order() {
    let seen = |second| {
        let (a, b) = (write("a", "v", (1, 9)), write("b", "w", (2, 9)));
        wrong(&[a, b, mget("ab", &["v", ""], (3, 8)), mget("ab", second, (4, 8))])
    };
    assert!(!seen(&["v", "w"]) && !seen(&["", ""]) && seen(&["", "w"]));
}

#[test]
fn a_pipeline_keeps_its_order_across_keys() {
    let seen = |values| {
        wrong(&[write("a", "v", (1, 9)), write("b", "w", (1, 9)), mget("ab", values, (2, 3))])
    };
    assert!(!seen(&["v", ""]) && seen(&["", "w"]));
}

#[test]
fn of_two_transactions_that_watch_both_keys_one_sees_the_other() {
    let skewed = |own: &str, start, replies: &[&str]| {
        let mut parts: Vec<Part> = names("ab").into_iter().map(|key| Part::Get { key }).collect();
        parts.push(Part::Set { key: own.to_owned(), value: "v".to_owned() });
        entry(Op::Transact { watched: true, parts, script: false }, (start, 9), list(replies))
    };
    let second =
        |replies| wrong(&[skewed("a", 1, &["", "", "", "", "OK"]), skewed("b", 2, replies)]);
    assert!(second(&["", "", "", "", "OK"]) && second(&["", "", "v", "", "OK"]));
    assert!(!second(&["v", "", "v", "", "OK"]));
    assert!(!second(&["", ""]) && second(&["", "v"]), "it was not executed");
}

#[test]
fn counts_and_flushes_concern_all_their_keys_at_once() {
    let both = || mset("ab", "v", (1, 9), Outcome::Done);
    for op in [Op::MDel { keys: names("ab") }, Op::Exists { keys: names("ab") }] {
        let counts = |count| wrong(&[both(), entry(op.clone(), (2, 8), Outcome::Count(count))]);
        assert!(!counts(0) && counts(1) && !counts(2));
    }
    let flush = |db, op| Entry { db, ..entry(op, (2, 8), Outcome::Done) };
    let left = |flush, values| wrong(&[both(), flush, mget("ab", values, (10, 11))]);
    assert!(!left(flush(0, Op::FlushDb), &["", ""]) && left(flush(0, Op::FlushDb), &["", "v"]));
    assert!(!left(flush(2, Op::FlushAll), &["", ""]) && left(flush(2, Op::FlushDb), &["", ""]));
    let claim = |count| {
        let op = Op::MSetNx { keys: names("bc"), value: "w".to_owned() };
        wrong(&[both(), entry(op, (10, 11), Outcome::Count(count))])
    };
    assert!(!claim(0) && claim(1));
}

#[test]
fn a_value_moves_with_its_expiry() {
    let (from, to) = (|| "a".to_owned(), || "b".to_owned());
    let then = |op: &Op, outcome: Outcome, values, at| {
        let set = Op::SetFor { key: from(), value: "v".to_owned(), for_ms: 5 };
        let set = entry(set, (1000, 2000), Outcome::Done);
        !wrong(&[set, entry(op.clone(), (3000, 4000), outcome), mget("ab", values, (at, at + 1))])
    };
    let (rename, copy) =
        (Op::Rename { from: from(), to: to() }, Op::Copy { from: from(), to: to() });
    for (at, is_there, is_gone) in [(5000, true, false), (6500, true, true), (7001, false, true)] {
        assert_eq!(then(&rename, Outcome::Done, &["", "v"], at), is_there);
        assert_eq!(then(&rename, Outcome::Done, &["", ""], at), is_gone);
        assert_eq!(then(&copy, Outcome::Count(1), &["v", "v"], at), is_there);
    }
    assert!(!then(&rename, Outcome::Missing, &["v", ""], 5000));
    assert!(!then(&copy, Outcome::Count(0), &["v", ""], 5000));
    assert!(!then(&rename, Outcome::InDoubt, &["v", "v"], 5000));
}

#[test]
fn replicas_end_with_all_of_a_write_in_doubt_or_nothing() {
    let ends_with = |keys: &str| {
        let state = State { version: 1, value: Some(b"v".to_vec()), expires_at_ms: None };
        let records = names(keys).into_iter().map(|key| ((0, key.into_bytes()), state.clone()));
        let replicas = vec![(0, Replica { records: records.collect(), flushed: [0; 3] })];
        let history = vec![mset("ab", "v", (1, 2), Outcome::InDoubt)];
        let (settled, voting, quorum) = (true, vec![0], 1);
        check(&Observed { history, replicas, settled, voting, quorum, ..Observed::default() })
    };
    assert_eq!((ends_with(""), ends_with("ab")), (Ok(Histories::DECIDED), Ok(Histories::DECIDED)));
    assert!(ends_with("a").is_err() && ends_with("b").is_err());
}

#[test]
fn many_writes_in_doubt_do_not_hide_a_half() {
    let doubt = |n: u64| {
        mset(["ab", "bc", "de"][n as usize % 3], &format!("x{n}"), (n, n), Outcome::InDoubt)
    };
    let mut history: Vec<Entry> = (0..30).map(doubt).collect();
    history.extend([mset("ab", "v", (40, 49), Outcome::Done), mget("ab", &["v", ""], (41, 42))]);
    assert!(wrong(&history));
}

/// Returns whether the requests in `left` have a valid order, by trying every order. This is the reference for the
/// search.
fn has_order(requests: &[Request], left: &[usize], keys: &Keys) -> bool {
    let is_first = |index: usize| {
        let Request { start, after, .. } = requests[index];
        let precedes = |other: &usize| requests[*other].end.is_some_and(|end| end < start);
        !left.iter().any(|other| precedes(other) || after == Some(*other))
    };
    left.iter().all(|index| requests[*index].end.is_none())
        || left.iter().any(|index| {
            let rest: Vec<usize> = left.iter().copied().filter(|other| other != index).collect();
            let mut keys = keys.clone();
            is_first(*index)
                && requests[*index].effect.apply(&mut keys)
                && has_order(requests, &rest, &keys)
        })
}

/// Returns a random request on one or two of three keys, with a random reply.
fn any_entry(chance: &mut Chance) -> Entry {
    let keys = names(chance.pick(&["ab", "ba", "bc", "ca"]));
    let (key, to) = (keys[0].clone(), keys[1].clone());
    let (value, count) = (chance.pick(&["1", "2"]).to_owned(), chance.below(2) as i64);
    let values = [(); 2].map(|()| chance.pick(&["", "", "1", "2"]));
    let (op, outcome) = match chance.below(9) {
        0 => (Op::Set { key, value }, Outcome::Done),
        1 => (Op::MSet { keys, value }, Outcome::Done),
        2 => (Op::MSetNx { keys, value }, Outcome::Count(count)),
        3 => (Op::MDel { keys }, Outcome::Count(count)),
        4 => (Op::Rename { from: key, to }, Outcome::Done),
        5 => (Op::Add { key, by: 1 }, Outcome::Count(count + 1)),
        6 => (Op::MGet { keys: vec![key] }, list(&values[..1])),
        7 => (Op::MGet { keys }, list(&values)),
        _ => (Op::FlushDb, Outcome::Done),
    };
    let start = chance.below(8);
    let outcome = if chance.percent(35) { Outcome::InDoubt } else { outcome };
    entry(op, (start, start + 3 + start % 3), outcome)
}

#[test]
fn the_search_agrees_with_the_definition() {
    let mut explained = 0;
    for seed in 0..3000 {
        let mut chance = Chance::new(seed, "history", 0);
        let history: Vec<Entry> = (0..7).map(|_| any_entry(&mut chance)).collect();
        let mut asked = Asked::of(&history.iter().collect::<Vec<_>>());
        history.iter().for_each(|entry| asked.add(entry, 0, 0));
        let all: Vec<usize> = (0..asked.requests.len()).collect();
        let has_order = has_order(&asked.requests, &all, &Keys::empty(3));
        assert_eq!(wrong(&history), !has_order, "{history:#?}");
        explained += u32::from(has_order);
    }
    assert!((600..2400).contains(&explained), "{explained} of 3000");
}

#[test]
fn a_search_that_is_too_long_is_undecided() {
    let history = [write("a", "v", (1, 2)), write("b", "w", (3, 4))];
    let mut asked = Asked::of(&history.iter().collect::<Vec<_>>());
    history.iter().for_each(|entry| asked.add(entry, 0, 0));
    assert_eq!(search::run(&asked.requests, 2, 1), Verdict::Undecided);
    assert_eq!(search::run(&asked.requests, 2, 3), Verdict::Explained);
}
