//! What is remembered of requests whose replies wait, for statistics and the slow log.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
    ops::Range,
};

use super::gate::Wait;
use base::{buffer::OutBuf, record::Db, time::Instant};
use data::command::Spec;

/// A request, or several of one command whose replies leave together.
#[derive(Clone, Debug)]
pub struct Note {
    pub called: &'static Spec,
    pub since: Instant,
    /// For how many requests it stands.
    pub times: u32,
    /// The database among whose latencies its time counts, unless the host counts it elsewhere.
    pub timed: Option<Db>,
    /// The error code of its reply.
    pub failed: Option<&'static str>,
    /// Where its arguments are, counted from the first byte ever.
    words: Range<u64>,
}

impl Note {
    pub const fn new(called: &'static Spec, times: u32, since: Instant, timed: Option<Db>) -> Self {
        Self { called, since, times, timed, failed: None, words: 0..0 }
    }
}

/// It is no part of the state.
impl Hash for Note {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The notes of a connection, except those that are kept with deferred replies.
#[derive(Clone, Debug, Default)]
pub(super) struct Notes {
    /// Of replies that are written, in the order of their waits.
    pub(super) held: VecDeque<(Wait, Note)>,
    /// Of replies that need not wait any more.
    pub(super) ended: Vec<Note>,
    /// The arguments of all notes, in their order and in an encoding of the host's.
    words: OutBuf,
    /// Bytes that have left `words`.
    dropped: u64,
}

impl Hash for Notes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.held.hash(state);
    }
}

impl Notes {
    /// Has `make` write a note and append its arguments. It also gets the last note, if that is no
    /// error's and waits for `wait`.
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

    /// A deferred reply is given. Successes without arguments are counted together.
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

    /// Shows the ended notes with their arguments, and forgets them. `deferred` is the oldest one that
    /// is kept elsewhere.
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

    /// In bytes.
    pub(super) fn memory(&self) -> usize {
        self.held.capacity() * size_of::<(Wait, Note)>() + self.words.capacity()
    }

    const fn end(&self) -> u64 {
        self.dropped + self.words.len() as u64
    }
}
