//! The leader's side of Pub/Sub and client-side caching across shards: it streams subscribed messages and invalidation
//! notices to the nodes of other shards (*listeners*). All state lasts for one link and one term. After that a listener
//! sends its subscriptions again, with the entry to resume from.

use super::{
    guests::Guests,
    listening::{Portion, Word},
    message::Answer,
};
use crate::strong::{Engine, Guest};
use base::{
    limits::Timing,
    probe::{Flaw, flawed},
    time::Instant,
};
use data::{
    messages::{Message, Place, Topic, Topics},
    store::strong::Change,
};
use raft::{Index, Round, Term};
use std::collections::{BTreeMap, VecDeque};

/// Maximum bytes of the backlog that a turn scans for one listener.
const PORTION_SIZE_MAX: usize = 256 * 1024;
/// A link with this many unsent bytes gets no more messages. They wait in the backlog.
const UNSENT_SIZE_MAX: usize = 1024 * 1024;
/// Maximum number of unconfirmed subscription changes per listener. Beyond it, a change is confirmed together with the
/// next one.
const HEARD_MAX: usize = 1024;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Feeding {
    term: Option<Term>,
    listeners: BTreeMap<Guest, Listener>,
    /// The backlog's newest entry with messages, and its `last_release`, when the listeners were last served.
    seen: (Index, Index),
    /// Whether any listener waits for a subscription change to be confirmed.
    owes: bool,
    /// Listeners that have not been sent all committed messages.
    behind: Vec<Guest>,
    /// Listeners with invalidation notices still to be sent.
    unnotified: Vec<Guest>,
    /// When all listeners are next sent their position in the log, even without a message.
    progress_at: Instant,
}

#[derive(Clone, Debug, Hash)]
struct Listener {
    /// The last entry that was scanned for this listener, and the last one that a chunk sent to it has covered.
    read: Index,
    told: Index,
    /// The listener's unconfirmed subscription changes.
    heard: VecDeque<Heard>,
    /// The channels and patterns that those changes unsubscribe from, each with the number of the change. The listener
    /// still needs their earlier messages.
    left: Topics<u64>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Heard {
    number: u64,
    /// The last log index when the change arrived, and the Raft round which proves that no other leader had a longer
    /// log.
    index: Index,
    round: Round,
}

impl Feeding {
    /// Handles [`super::listening::Wish::Listen`]. Returns `None` if the counts can't be decoded.
    pub(super) fn on_listen(
        &mut self,
        (guest, term): (Guest, Term),
        since: Option<Index>,
        (number, counts): (u64, &[u8]),
        strong: &mut Engine,
    ) -> Option<()> {
        self.follow_term(strong);
        if self.term != Some(term) {
            return Some(());
        }
        let index = strong.raft().last().index;
        if let Some(since) = since {
            // A log that was restored may end before `since`. The listener will see that as a gap.
            let read = if since <= index { since } else { strong.backlog().last };
            let listener =
                Listener { read, told: read, heard: VecDeque::new(), left: Topics::default() };
            self.listeners.insert(guest, listener);
            strong.subscriptions_mut().forget_origin(guest);
        }
        let Some(Listener { heard, left, .. }) = self.listeners.get_mut(&guest) else {
            return Some(());
        };
        strong.subscriptions_mut().on_origin_counts(guest, counts, |topic, name| {
            left.of_mut(topic).insert(name.into(), number);
        })?;
        heard.truncate(HEARD_MAX - 1);
        heard.push_back(Heard { number, index, round: strong.confirm_leadership() });
        self.owes = true;
        Some(())
    }

    /// Removes a listener whose link has closed.
    pub(super) fn forget(&mut self, guest: Guest, strong: &mut Engine) {
        self.listeners.remove(&guest);
        strong.subscriptions_mut().forget_origin(guest);
    }

    /// Whether a listener that is behind has room on its link for more.
    pub(super) fn can_go_on(&self, guests: &Guests) -> bool {
        self.behind.iter().chain(&self.unnotified).any(|guest| has_room(*guest, guests))
    }

    /// Sends the listeners their pending notices, messages and confirmations. Called at the end of a turn.
    pub(super) fn run(
        &mut self,
        (now, timing): (Instant, &Timing),
        strong: &mut Engine,
        guests: &mut Guests,
    ) {
        self.follow_term(strong);
        self.notify(strong, guests);
        let seen = (strong.backlog().newest(), strong.backlog().last_release);
        let tells_progress = self.progress_at <= now;
        if seen == self.seen && !tells_progress && !self.owes && self.behind.is_empty() {
            return;
        } else if tells_progress {
            self.progress_at = now + timing.silence;
        }
        (self.seen, self.owes) = (seen, false);
        self.behind.clear();
        for (guest, listener) in &mut self.listeners {
            if !listener.feed((*guest, tells_progress), strong, guests) {
                self.behind.push(*guest);
            }
            self.owes |= !listener.heard.is_empty();
        }
    }

    #[inline]
    fn notify(&mut self, strong: &mut Engine, guests: &mut Guests) {
        self.unnotified.clear();
        self.unnotified.extend(strong.unnotified());
        self.unnotified.retain(|guest| {
            let taken = has_room(*guest, guests).then(|| strong.poll_notices(*guest));
            let Some((serial, notices)) = taken.flatten() else { return true };
            guests.say(*guest, &Answer::Listening(Word::Notices(serial, notices)));
            false
        });
    }

    fn follow_term(&mut self, strong: &mut Engine) {
        if self.term != strong.serving_term() {
            let before =
                std::mem::replace(self, Self { term: strong.serving_term(), ..Self::default() });
            before
                .listeners
                .keys()
                .for_each(|guest| strong.subscriptions_mut().forget_origin(*guest));
        }
    }
}

impl Listener {
    /// Sends chunks of messages to the listener. Returns whether it has been sent all that is available.
    fn feed(
        &mut self,
        (guest, tells_progress): (Guest, bool),
        strong: &Engine,
        guests: &mut Guests,
    ) -> bool {
        let (backlog, counts) = (strong.backlog(), strong.subscriptions().of_origin(guest));
        while has_room(guest, guests) {
            let has_gap = self.read < backlog.known_after && !flawed(Flaw::HidesFeedGap);
            if has_gap {
                (self.read, self.told) = (backlog.known_after, backlog.known_after);
            }
            let end = self.heard.front().map_or(backlog.last, |next| next.index.min(backlog.last));
            let (end, mut notes) = (end.max(self.read), Vec::new());
            self.read = backlog.read((self.read, end), PORTION_SIZE_MAX, |note| {
                let is_wanted = |message| {
                    counts.is_some_and(|counts| covers(counts, message))
                        || (covers(&self.left, message) && !flawed(Flaw::UnsubscribesEarly))
                };
                if Message::decode(note).is_none_or(is_wanted)
                    && Place::of_note(note).is_none_or(|place| Guest(place.guest) == guest)
                {
                    Change::Note(note).encode(&mut notes);
                }
            });
            let (after, last, confirmed) = (self.told, self.read, strong.raft().confirmed());
            let heard = self.heard.pop_front_if(|of| of.index <= last && of.round <= confirmed);
            let is_awaited = after < last && (tells_progress || after < backlog.last_release);
            if has_gap || is_awaited || heard.is_some() || !notes.is_empty() {
                let heard = heard.map_or(0, |heard| heard.number);
                let portion = Portion { after, last, heard, notes };
                guests.say(guest, &Answer::Listening(Word::Fed(portion)));
                self.told = last;
            }
            let Some(Heard { number, .. }) = heard else { return last == end };
            for topic in Topic::ALL {
                self.left.of_mut(topic).retain(|_, left_at| *left_at > number);
            }
        }
        false
    }
}

/// Whether one of `names` matches the message. A pattern that is too costly to evaluate counts as a match, so that the
/// subscriber's node detects that too.
fn covers(names: &Topics<u64>, Message { topic, channel, .. }: Message<'_>) -> bool {
    names.of(topic).contains_key(channel) || names.patterns_for((topic, channel)).next().is_some()
}

fn has_room(guest: Guest, guests: &Guests) -> bool {
    guests.get(guest).is_some_and(|visit| visit.link.unsent().len() < UNSENT_SIZE_MAX)
}
