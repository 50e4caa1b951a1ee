//! Tests of the Pub/Sub and cache oracles, with synthetic runs that obey the rules or break one.

use super::*;
use crate::case::{Channel, ClientKind, Form, Mode, Topic};

const ART: Topic = Topic::One(Channel::Art);

/// A synthetic run with three clients. Each request is answered before the next one is sent.
struct Run(History);

impl Run {
    fn new() -> Self {
        let kind = ClientKind::Caches { mode: Mode::Reads, no_loop: false };
        let transcript = Transcript { node: 0, kind, received: Vec::new(), is_open: true };
        Self(History { requests: Vec::new(), transcripts: vec![transcript; 3] })
    }

    /// Returns a run in which clients 0 and 1 have subscribed.
    fn subscribed() -> Self {
        let mut run = Self::new();
        (0..2)
            .for_each(|connection| _ = run.ask(connection, PubSubOp::Subscribe(ART), Answer::Done));
        run
    }

    fn ask(&mut self, connection: usize, op: PubSubOp, answer: Answer) -> usize {
        let number = self.0.requests.len();
        let start_us = 10 * (number as u64 + 1);
        let end_us = Some(start_us + 1);
        self.0.requests.push(Request { number, connection, node: 0, op, start_us, end_us, answer });
        self.hear(connection, Received::Answer(number));
        number
    }

    fn hear(&mut self, connection: usize, received: Received) {
        let now_us = 10 * self.0.requests.len() as u64 + 1;
        self.0.transcripts[connection].received.push((now_us, received));
    }

    fn publish(&mut self, form: Form, answer: Answer) -> usize {
        self.ask(2, PubSubOp::Publish(Channel::Art, form, 0), answer)
    }

    fn get(&mut self, connection: usize, numbers: &[usize]) {
        for &number in numbers {
            self.hear(connection, Received::Message { topic: ART, channel: Channel::Art, number });
        }
    }

    const fn evidence(&self) -> Evidence<'_> {
        Evidence { history: &self.0, since_us: 0, topology_changes_us: &[] }
    }

    #[track_caller]
    fn fails(&self, why: &str) {
        let failure = check(&self.evidence()).expect_err("a violation");
        assert!(failure.detail.contains(why), "{failure}");
    }
}

#[test]
fn all_subscribers_have_one_order_and_no_message_twice() {
    let after = |second: &[usize]| {
        let mut run = Run::subscribed();
        (0..2).for_each(|_| _ = run.publish(Form::Alone, Answer::InDoubt));
        run.get(0, &[2, 3]);
        run.get(1, second);
        run
    };
    assert_eq!(check(&after(&[2, 3]).evidence()), Ok(()));
    after(&[3, 2]).fails("no one order");
    after(&[2, 2]).fails("twice");
    after(&[3]).fails("goes on without");
}

#[test]
fn only_a_closed_subscriber_may_miss_the_last_messages() {
    let mut run = Run::subscribed();
    let sent = run.publish(Form::Alone, Answer::Count(1));
    run.get(0, &[sent]);
    let end = |run: &Run| check_end(&run.evidence(), Some(&[&run.0.requests[sent]]));
    assert_eq!(check(&run.evidence()), Ok(()));
    assert!(end(&run).is_err_and(|failure| failure.detail.contains("never gets")));
    run.0.transcripts[1].is_open = false;
    assert_eq!(end(&run), Ok(()));
    run.ask(1, PubSubOp::Unsubscribe(ART), Answer::Done);
    run.fails("goes on without");
}

#[test]
fn nothing_comes_from_before_a_subscription() {
    let mut run = Run::new();
    let sent = run.publish(Form::Alone, Answer::Count(0));
    run.ask(0, PubSubOp::Subscribe(ART), Answer::Done);
    run.get(0, &[sent]);
    run.fails("over before");
}

#[test]
fn a_transaction_publishes_if_and_only_if_it_writes() {
    let after = |answer: Answer, is_got: bool, journal: &[usize]| {
        let mut run = Run::subscribed();
        let sent = run.publish(Form::Multi, answer);
        run.get(0, &[sent][..usize::from(is_got)]);
        run.ask(2, PubSubOp::Journal, Answer::Journal(journal.to_vec()));
        let last = run.publish(Form::Alone, Answer::Count(2));
        run.get(0, &[last]);
        run
    };
    assert_eq!(check(&after(Answer::InDoubt, true, &[2]).evidence()), Ok(()));
    assert_eq!(check(&after(Answer::InDoubt, false, &[]).evidence()), Ok(()));
    after(Answer::InDoubt, true, &[]).fails("but not written");
    after(Answer::Count(2), false, &[2]).fails("goes on without");
    after(Answer::Refused, true, &[]).fails("had no effect");
    let mut run = after(Answer::InDoubt, true, &[2]);
    run.ask(0, PubSubOp::Look(2), Answer::Nil);
    run.fails("comes after that message");
}

#[test]
fn a_transaction_that_subscribes_gets_what_it_has_not_read() {
    let after = |read: &[usize], got: &[usize]| {
        let mut run = Run::new();
        run.publish(Form::Multi, Answer::InDoubt);
        run.ask(0, PubSubOp::Join(ART), Answer::Journal(read.to_vec()));
        run.publish(Form::Multi, Answer::Count(1));
        run.get(0, got);
        run.ask(2, PubSubOp::Journal, Answer::Journal(vec![0, 2]));
        run
    };
    assert_eq!(check(&after(&[0], &[2]).evidence()), Ok(()));
    assert_eq!(check(&after(&[], &[0, 2]).evidence()), Ok(()));
    after(&[0], &[0, 2]).fails("found that in the journal");
    after(&[], &[2]).fails("goes on without");
}

#[test]
fn a_count_is_judged_unless_a_leader_or_a_link_has_changed() {
    let counted = |count| {
        let mut run = Run::subscribed();
        let sent = run.publish(Form::Alone, Answer::Count(count));
        (0..2).for_each(|connection| run.get(connection, &[sent]));
        run
    };
    assert_eq!(check(&counted(2).evidence()), Ok(()));
    counted(3).fails("2 to 2 subscribers");
    let few = counted(1);
    few.fails("2 to 2 subscribers");
    assert_eq!(check(&Evidence { topology_changes_us: &[25], ..few.evidence() }), Ok(()));
}

#[test]
fn a_cached_value_is_current_or_invalidated_behind_its_reply() {
    let mut run = Run::new();
    let is_fine = |run: &Run| caches::check_end(&run.0, |_| Some(Answer::Value(9))).is_ok();
    run.hear(0, Received::Invalid(Some(vec![1])));
    run.ask(0, PubSubOp::Get(1, Form::Alone), Answer::Nil);
    assert!(!is_fine(&run));
    run.ask(0, PubSubOp::Get(1, Form::Alone), Answer::Value(9));
    run.hear(0, Received::Invalid(Some(vec![2])));
    assert!(!is_fine(&run));
    run.hear(0, Received::Invalid(Some(vec![1])));
    run.ask(0, PubSubOp::Get(1, Form::Alone), Answer::Value(9));
    assert!(is_fine(&run) && caches::check_end(&run.0, |_| None).is_err());
}
