//! How a leader feeds the nodes of other shards the messages that their clients have subscribed to, and the notices
//! about cached keys. All of it is for one link and one term: a listener says anew what it wants, and from which entry
//! on.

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

/// Bytes of the backlog that a turn looks at for one listener.
const PORTION_SIZE_MAX: usize = 256 * 1024;
/// A link that has so many bytes to send gets no more messages. They wait in the backlog.
const UNSENT_SIZE_MAX: usize = 1024 * 1024;
/// Beyond so many of one listener, a change of subscriptions is confirmed together with the next one.
const HEARD_MAX: usize = 1024;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Feeding {
    term: Option<Term>,
    listeners: BTreeMap<Guest, Listener>,
    /// The newest entry with messages, and that of the last succession, when the listeners were last looked at.
    seen: (Index, Index),
    /// Some listener waits for a confirmation.
    owes: bool,
    /// Those that have not got all committed messages.
    behind: Vec<Guest>,
    /// Those for which notices about cached keys wait.
    unnotified: Vec<Guest>,
    /// When all are told next how far they are, even without a message.
    progress_at: Instant,
}

#[derive(Clone, Debug, Hash)]
struct Listener {
    /// The last entry that was looked at for it, and the last one that it was told of.
    read: Index,
    told: Index,
    /// The changes of its subscriptions that are not confirmed.
    heard: VecDeque<Heard>,
    /// The names that it has left in those changes, with their numbers. It still wants the messages from before.
    left: Topics<u64>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Heard {
    number: u64,
    /// The end of the log when it came, and the round which shows that no other leader had a longer one.
    index: Index,
    round: Round,
}

impl Feeding {
    /// See [`super::listening::Wish::Listen`]. None if the counts can't be read.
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
        let index = strong.raft.last().index;
        if let Some(since) = since {
            // A log that was restored may end before it. The listener will see that as a gap.
            let read = if since <= index { since } else { strong.backlog().last };
            let listener =
                Listener { read, told: read, heard: VecDeque::new(), left: Topics::default() };
            self.listeners.insert(guest, listener);
            strong.subscriptions.forget_guest(guest);
        }
        let Some(Listener { heard, left, .. }) = self.listeners.get_mut(&guest) else {
            return Some(());
        };
        strong.subscriptions.on_told_by_guest(guest, counts, |topic, name| {
            left.of_mut(topic).insert(name.into(), number);
        })?;
        heard.truncate(HEARD_MAX - 1);
        heard.push_back(Heard { number, index, round: strong.raft.confirm() });
        self.owes = true;
        Some(())
    }

    /// Its link is gone.
    pub(super) fn forget(&mut self, guest: Guest, strong: &mut Engine) {
        self.listeners.remove(&guest);
        strong.subscriptions.forget_guest(guest);
    }

    /// Whether a listener that is behind can take more.
    pub(super) fn can_go_on(&self, guests: &Guests) -> bool {
        self.behind.iter().chain(&self.unnotified).any(|guest| has_room(*guest, guests))
    }

    /// At the end of a turn.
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
        self.unnotified.extend(strong.tracked().owed());
        self.unnotified.retain(|guest| {
            let taken = has_room(*guest, guests).then(|| strong.tracked().take(*guest));
            let Some((serial, notices)) = taken.flatten() else { return true };
            guests.say(*guest, &Answer::Listening(Word::Notices(serial, notices)));
            false
        });
    }

    fn follow_term(&mut self, strong: &mut Engine) {
        if self.term != strong.hosts() {
            let before = std::mem::replace(self, Self { term: strong.hosts(), ..Self::default() });
            before.listeners.keys().for_each(|guest| strong.subscriptions.forget_guest(*guest));
        }
    }
}

impl Listener {
    /// Returns whether it has all that it can get now.
    fn feed(
        &mut self,
        (guest, tells_progress): (Guest, bool),
        strong: &Engine,
        guests: &mut Guests,
    ) -> bool {
        let (backlog, counts) = (strong.backlog(), strong.subscriptions.of_guest(guest));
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
            let (after, last, confirmed) = (self.told, self.read, strong.raft.confirmed());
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

/// A pattern that is too costly counts, so that its node finds that out too.
fn covers(names: &Topics<u64>, Message { topic, channel, .. }: Message<'_>) -> bool {
    names.of(topic).contains_key(channel) || names.patterns_for((topic, channel)).next().is_some()
}

fn has_room(guest: Guest, guests: &Guests) -> bool {
    guests.get(guest).is_some_and(|visit| visit.channel.out.len() < UNSENT_SIZE_MAX)
}
