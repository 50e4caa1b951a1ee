//! The last incarnations of a data directory, and how far the log of each went.
//!
//! A peer remembers one incarnation of a node, and a frame that its log had reached. If the directory has no record of
//! that incarnation, or lacks that frame, it is older than the node's data once was: its log was truncated, or it is a
//! disk snapshot or a copy.

use std::fmt;

use super::frame::Seq;

/// Number of incarnations that are kept. Peers remember the last one that reached them, so this many starts in a row
/// may fail to reach any peer.
const INCARNATIONS_MAX: usize = 64;
/// Stands for the last frame of an incarnation that is still running.
const OPEN: Seq = Seq(u64::MAX);
/// Maximum distance from one incarnation to the next while the wall clock is behind.
const STEP_MAX: u64 = 1 << 16;

/// Returns a new incarnation above `last`, which is the wall clock time if that is higher.
///
/// A node whose disk was rolled back or lost may have had a successor of `last` already, and peers would mistake a
/// second run with that number for the first. So the result depends on the clock even if the clock is behind.
pub fn incarnation_after(last: u64, wall_ms: u64) -> u64 {
    let step = if wall_ms < last { 1 + wall_ms % STEP_MAX } else { 1 };
    wall_ms.max(last.saturating_add(step))
}

/// Each incarnation with its last frame, the oldest first. Incarnations before the first one are not checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Incarnations(Vec<(u64, Seq)>);

/// How a directory falls short of what a peer remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// In this directory, the log of that incarnation ends earlier, at this frame.
    Frames(Seq),
    /// The incarnation that the peer remembers did not run on this directory.
    Incarnation,
}

impl Incarnations {
    /// Whether there was an incarnation before the running one.
    pub fn has_past(&self) -> bool {
        self.0.iter().any(|(_, last)| *last != OPEN)
    }

    /// Returns what this directory lacks, if anything, given that a peer remembers that the log of `incarnation`
    /// reached `frame`.
    pub fn shortfall(&self, incarnation: u64, frame: Seq) -> Option<Shortfall> {
        let (oldest, _) = self.0.first()?;
        match self.0.iter().find(|(known, _)| *known == incarnation) {
            Some((_, last)) => (frame > *last).then_some(Shortfall::Frames(*last)),
            None => (incarnation > *oldest).then_some(Shortfall::Incarnation),
        }
    }

    /// Continues under a higher incarnation number, because peers know of one above the node's own. If this directory
    /// is new, all lower numbers belong to the node's previous directory.
    pub fn renumber(&mut self, incarnation: u64) {
        if !self.has_past() {
            self.0.clear();
        }
        self.push(incarnation);
    }

    /// Records the start of an incarnation, with a log that ends at `end`.
    pub(super) fn begin(&mut self, incarnation: u64, end: Seq) {
        self.0.iter_mut().for_each(|(_, last)| *last = end.min(*last));
        self.push(incarnation);
    }

    /// Forgets the earlier incarnations, after the node has recovered whatever they had.
    pub(super) fn settle(&mut self) {
        self.0.drain(..self.0.len().saturating_sub(1));
    }

    pub(super) fn newest(&self) -> u64 {
        self.0.last().map_or(0, |(incarnation, _)| *incarnation)
    }

    /// Builds the history from the identity file of an earlier release. That kept only the last incarnation, and in
    /// `unheard` one that had not been checked with the peers.
    pub(super) fn of_earlier_release(unheard: Option<(u64, Seq)>, incarnation: u64) -> Self {
        Self(unheard.into_iter().chain([(incarnation, OPEN)]).collect())
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let one = |word: &str| match word.split_once(':') {
            Some((incarnation, last)) => Some((incarnation.parse().ok()?, Seq(last.parse().ok()?))),
            None => Some((word.parse().ok()?, OPEN)),
        };
        text.split_whitespace().map(one).collect::<Option<_>>().map(Self)
    }

    fn push(&mut self, incarnation: u64) {
        self.0.push((incarnation, OPEN));
        self.0.drain(..self.0.len().saturating_sub(INCARNATIONS_MAX));
    }
}

impl fmt::Display for Incarnations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one = |(incarnation, last): &(u64, Seq)| match *last {
            OPEN => incarnation.to_string(),
            last => format!("{incarnation}:{last}"),
        };
        f.write_str(&self.0.iter().map(one).collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(text: &str) -> Incarnations {
        let history = Incarnations::parse(text).expect("valid");
        assert_eq!(history.to_string(), text);
        history
    }

    #[test]
    fn a_directory_falls_short_of_frames_and_incarnations_that_it_lacks() {
        let history = history("10:5 20:9 40");
        for (incarnation, frame, shortfall) in [
            (9, 99, None),
            (10, 5, None),
            (10, 6, Some(Shortfall::Frames(Seq(5)))),
            (20, 9, None),
            (30, 1, Some(Shortfall::Incarnation)),
            (40, 99, None),
            (50, 1, Some(Shortfall::Incarnation)),
        ] {
            assert_eq!(history.shortfall(incarnation, Seq(frame)), shortfall, "{incarnation}");
        }
    }

    #[test]
    fn a_log_that_was_cut_shortens_all_incarnations() {
        let mut cut = history("10:5 20:9 40");
        cut.begin(50, Seq(7));
        assert_eq!(cut, history("10:5 20:7 40:7 50"));
        cut.settle();
        assert_eq!(cut, history("50"));
    }

    #[test]
    fn a_higher_number_is_of_the_same_directory() {
        let (mut new, mut old) = (history("10"), history("5:3 10"));
        new.renumber(21);
        old.renumber(21);
        assert_eq!(new.shortfall(20, Seq(1)), None, "of the directory that was lost");
        assert_eq!(old.shortfall(20, Seq(1)), Some(Shortfall::Incarnation));
        assert_eq!((old.shortfall(21, Seq(9)), old.newest()), (None, 21));
    }

    #[test]
    fn only_the_last_incarnations_are_kept() {
        let mut history = Incarnations::default();
        (1..=100).for_each(|incarnation| history.begin(incarnation, Seq(incarnation)));
        assert_eq!((history.0.len(), history.newest()), (INCARNATIONS_MAX, 100));
    }
}
