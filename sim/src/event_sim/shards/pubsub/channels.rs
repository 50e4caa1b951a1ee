//! The messages published on each channel, and the oracle for which of them a subscriber must receive.

use std::collections::BTreeSet;

/// How the messages of a channel are published. Each message has a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sort {
    /// A script increments a counter and publishes its value. So the numbers have no gaps, even if requests were in
    /// doubt.
    Counted,
    /// A script without keys publishes, in the log of any shard. So the messages have no defined order.
    Loose,
    /// PUBLISH sends each message after the reply to the previous one.
    Plain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The message was acknowledged. The field is the time at which it was sent.
    Acknowledged(u64),
    Refused,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Channel {
    pub(super) name: String,
    pub(super) sort: Sort,
    /// The outcome of each message. Message `n` is at index `n - 1`.
    pub(super) outcomes: Vec<Outcome>,
}

/// What a subscriber has received on one channel.
#[derive(Clone, Debug, Default)]
pub(super) struct Received {
    /// The value of the counter that the subscribing transaction read, if any.
    pub(super) read: Option<u64>,
    numbers: Vec<u64>,
}

impl Channel {
    pub(super) fn set(&mut self, number: u64, outcome: Outcome) {
        self.outcomes.resize(self.outcomes.len().max(number as usize), Outcome::Unknown);
        self.outcomes[number as usize - 1] = outcome;
    }

    fn outcome(&self, number: u64) -> Option<Outcome> {
        self.outcomes.get((number as usize).checked_sub(1)?).copied()
    }

    /// Returns the numbers of the acknowledged messages that were sent after `since`.
    fn due(&self, since: u64) -> impl Iterator<Item = u64> {
        let is_due =
            move |outcome: &Outcome| matches!(outcome, Outcome::Acknowledged(at) if *at > since);
        (1..)
            .zip(&self.outcomes)
            .filter(move |(_, outcome)| is_due(outcome))
            .map(|(number, _)| number)
    }
}

impl Received {
    pub(super) fn add(&mut self, number: u64) {
        self.numbers.push(number);
    }

    /// Checks that no message was duplicated, reordered, or delivered although it was refused. This must hold even if
    /// the subscriber is disconnected later.
    pub(super) fn check(&self, channel: &Channel) -> Result<(), String> {
        let (Self { read, numbers }, mut seen) = (self, BTreeSet::new());
        if let Some(twice) = numbers.iter().find(|number| !seen.insert(**number)) {
            return Err(format!("{twice} has come twice"));
        } else if let Some(void) =
            numbers.iter().find(|it| channel.outcome(**it) == Some(Outcome::Refused))
        {
            return Err(format!("{void} has come although it was refused"));
        }
        // A message in doubt may take effect after the next one, which uses another connection.
        let is_sure = |number: &u64| {
            channel.sort == Sort::Counted
                || matches!(channel.outcome(*number), Some(Outcome::Acknowledged(_)))
        };
        let sure = Vec::from_iter(read.iter().chain(numbers).copied().filter(is_sure));
        match sure.windows(2).find(|pair| channel.sort != Sort::Loose && pair[0] >= pair[1]) {
            Some([a, b]) => Err(format!("{b} follows {a}, after the read of {read:?}")),
            _ => Ok(()),
        }
    }

    /// Returns the first missing message that a later one has overtaken. A node may notice the gap late, but must then
    /// disconnect the subscriber.
    pub(super) fn gap(&self, channel: &Channel, since: u64) -> Option<u64> {
        let counts = Vec::from_iter(self.read.iter().chain(&self.numbers).copied());
        let skips = |pair: &&[u64]| channel.sort == Sort::Counted && pair[0] + 1 != pair[1];
        let last = self.numbers.iter().max().filter(|_| channel.sort != Sort::Loose);
        let missed = || self.lacks(channel, since).filter(|missed| Some(missed) < last);
        counts.windows(2).find(skips).map(|pair| pair[0] + 1).or_else(missed)
    }

    /// Returns the first message that must still arrive, for a subscription that was confirmed at `since`.
    pub(super) fn lacks(&self, channel: &Channel, since: u64) -> Option<u64> {
        let mut due = channel.due(if self.read.is_some() { 0 } else { since });
        due.find(|number| Some(*number) > self.read && !self.numbers.contains(number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(sort: Sort, read: Option<u64>, numbers: &[u64]) -> bool {
        let sent = Outcome::Acknowledged;
        let outcomes =
            vec![sent(1), sent(20), Outcome::Unknown, sent(40), sent(50), Outcome::Refused];
        let received = Received { read, numbers: numbers.to_vec() };
        let channel = &Channel { name: String::new(), sort, outcomes };
        received.check(channel).is_ok() && received.gap(channel, 10).is_none()
    }

    #[test]
    fn each_kind_of_wrong_delivery_is_found() {
        assert!([&[][..], &[1, 2], &[2, 4, 3, 5]].iter().all(|it| holds(Sort::Plain, None, it)));
        let wrong = [&[2, 2][..], &[4], &[2, 5], &[2, 1], &[2, 4, 5, 6]];
        assert!(wrong.iter().all(|numbers| !holds(Sort::Plain, None, numbers)));
        assert!(holds(Sort::Loose, None, &[5, 2]) && !holds(Sort::Loose, None, &[5, 5]));
        assert!(holds(Sort::Counted, Some(3), &[4, 5]));
        assert!([&[3, 4][..], &[5]].iter().all(|it| !holds(Sort::Counted, Some(3), it)));
    }
}
