//! Notes on requests whose replies wait, kept for the statistics and the slow log.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
    ops::Range,
};

use super::gate::Wait;
use base::{buffer::OutBuf, record::Db, time::Instant};
use data::command::Spec;

/// The note on a request, or on several requests of one command whose replies are sent together.
#[derive(Clone, Debug)]
pub struct Note {
    pub called: &'static Spec,
    pub since: Instant,
    /// Number of requests that the note covers.
    pub times: u32,
    /// The database whose latency statistics include the request, or `None` if its time is counted elsewhere.
    pub timed: Option<Db>,
    /// The error code of the reply, if the request failed.
    pub failed: Option<&'static str>,
    /// The position of the request's arguments in `Notes::words`, counted from the first byte ever written there.
    words: Range<u64>,
}

impl Note {
    pub const fn new(called: &'static Spec, times: u32, since: Instant, timed: Option<Db>) -> Self {
        Self { called, since, times, timed, failed: None, words: 0..0 }
    }
}

/// Hashes nothing, because a note is not part of the connection's state.
impl Hash for Note {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The notes of a connection, except those that are kept with deferred replies.
#[derive(Clone, Debug, Default)]
pub(super) struct Notes {
    /// The notes of replies that are written but held back, in the order of their waits.
    pub(super) held: VecDeque<(Wait, Note)>,
    /// The notes of replies that have finished waiting.
    pub(super) ended: Vec<Note>,
    /// The arguments of all notes, in order, in an encoding that the server chooses.
    words: OutBuf,
    /// Number of bytes removed from the front of `words` so far.
    dropped: u64,
}

impl Hash for Notes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.held.hash(state);
    }
}

impl Notes {
    /// Calls `make` to create a note and append its arguments. `make` also gets the last held note, if that is not for
    /// an error and waits for `wait`.
    #[inline]
    pub(super) fn write(
        &mut self,
        wait: Option<Wait>,
        make: impl FnOnce(Option<&mut Note>, &mut Vec<u8>) -> Option<Note>,
    ) -> Option<Note> {
        let start = self.end();
        let last =
            self.held.back_mut().filter(|(of, note)| Some(*of) == wait && note.failed.is_none());
        let note = make(last.map(|(_, note)| note), self.words.tail())?;
        Some(Note { words: start..self.end(), ..note })
    }

    /// Ends the note of a deferred reply that has been supplied. Successful requests without stored arguments are
    /// merged into one note.
    #[inline]
    pub(super) fn on_given(&mut self, note: &Note, failed: Option<&'static str>) {
        let alike = |note: &Note| (note.called.number, note.since, note.timed);
        match self.ended.last_mut() {
            Some(last)
                if note.words.is_empty()
                    && failed.or(last.failed).is_none()
                    && alike(last) == alike(note) =>
            {
                last.times += note.times;
            }
            _ => self.ended.push(Note { failed, ..note.clone() }),
        }
    }

    /// Passes the ended notes with their arguments to `show`, and removes them. `deferred` is the oldest note that is
    /// kept with a deferred reply.
    pub(super) fn take_ended(
        &mut self,
        deferred: Option<&Note>,
        mut show: impl FnMut(&Note, &[u8]),
    ) {
        let at = |position: u64| (position - self.dropped) as usize;
        for note in &self.ended {
            show(note, &self.words.pending()[at(note.words.start)..at(note.words.end)]);
        }
        self.ended.clear();
        let oldest = self.held.front().map(|(_, note)| note).into_iter().chain(deferred);
        let needed = oldest.fold(self.end(), |needed, note| needed.min(note.words.start));
        self.words.consume(at(needed));
        self.dropped = needed;
    }

    /// Returns the memory that the notes hold, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.held.capacity() * size_of::<(Wait, Note)>() + self.words.capacity()
    }

    const fn end(&self) -> u64 {
        self.dropped + self.words.len() as u64
    }
}
