//! The subscriptions of a run as their clients saw them. Each one starts when it is confirmed.

use std::{collections::BTreeMap, fmt};

use super::{Answer, History, Received, Request, Transcript};
use crate::case::{PubSubOp, Topic};

#[derive(Debug)]
pub(super) struct Subscription<'a> {
    pub(super) topic: Topic,
    /// The confirmed request that began the subscription. `ended` is the one that ended it.
    pub(super) begun: &'a Request,
    pub(super) ended: Option<&'a Request>,
    /// Whether the subscription lasts until the end of the run.
    pub(super) is_open: bool,
    /// The numbers of the messages that the subscription received, in order.
    pub(super) got: Vec<usize>,
}

/// Returns all subscriptions of a run. Fails unless each received message was published to its channel, and arrived
/// only once, at a client that had subscribed.
pub(super) fn all(history: &History) -> Result<Vec<Subscription<'_>>, String> {
    let mut all = Vec::new();
    for (connection, Transcript { received, is_open, .. }) in history.transcripts.iter().enumerate()
    {
        let mut current = BTreeMap::<Topic, Subscription<'_>>::new();
        // When a change of subscriptions fails, the node closes the connection. Any replies after that error confirm
        // nothing.
        let mut is_closing = false;
        for (_, received) in received {
            if let Received::Message { topic, channel, number } = *received {
                let sent = history.requests.get(number);
                let Some(sent) = sent.filter(|sent| sent.op.channel() == Some(channel)) else {
                    return Err(format!("p{connection} gets #{number}, which nobody sent"));
                };
                let Some(subscription) = current.get_mut(&topic) else {
                    return Err(format!("p{connection} gets [{sent}] without a subscription"));
                };
                subscription.take(sent)?;
            }
            let Received::Answer(number) = *received else { continue };
            let request = &history.requests[number];
            match (request.op, &request.answer) {
                _ if is_closing => {}
                (
                    PubSubOp::Join(_) | PubSubOp::Subscribe(_) | PubSubOp::Unsubscribe(_),
                    Answer::InDoubt | Answer::Refused,
                ) => is_closing = true,
                (PubSubOp::Join(topic), Answer::Journal(_))
                | (PubSubOp::Subscribe(topic), Answer::Done) => {
                    let (begun, is_open, got) = (request, *is_open, Vec::new());
                    let new = Subscription { topic, begun, ended: None, is_open, got };
                    current.entry(topic).or_insert(new);
                }
                (PubSubOp::Unsubscribe(topic), Answer::Done) => {
                    let end = |it| Subscription { ended: Some(request), is_open: false, ..it };
                    all.extend(current.remove(&topic).map(end));
                }
                _ => {}
            }
        }
        all.extend(current.into_values());
    }
    Ok(all)
}

impl Subscription<'_> {
    pub(super) fn covers(&self, request: &Request) -> bool {
        request.op.channel().is_some_and(|channel| self.topic.covers(channel))
    }

    /// Returns whether the subscription was confirmed before `request` was sent.
    pub(super) fn precedes(&self, request: &Request) -> bool {
        self.begun.end_us.is_some_and(|end_us| end_us < request.start_us)
    }

    /// If a transaction began the subscription, returns what that transaction read from the journal.
    pub(super) fn journal(&self) -> Option<&[usize]> {
        if let Answer::Journal(journal) = &self.begun.answer { Some(journal) } else { None }
    }

    fn take(&mut self, sent: &Request) -> Result<(), String> {
        let why = if self.got.contains(&sent.number) {
            "twice"
        } else if sent.answer == Answer::Refused {
            "though that had no effect"
        } else if sent.acknowledged_us().is_some_and(|at_us| at_us < self.begun.start_us) {
            "though that was over before"
        } else if self.journal().is_some_and(|journal| journal.contains(&sent.number)) {
            "though it has found that in the journal"
        } else {
            self.got.push(sent.number);
            return Ok(());
        };
        Err(format!("{self} gets [{sent}] {why}"))
    }
}

impl fmt::Display for Subscription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the subscription [{}]", self.begun)
    }
}
