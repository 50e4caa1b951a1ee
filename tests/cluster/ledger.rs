//! What a writer knows about its keys, and what a reader may find: acknowledged writes and later
//! ones, nothing else.
//!
//! Each key has one writer, which counts its values up, so a value identifies its write. A write
//! without a reply is in doubt: it may take effect at any time, until a later write has. A value
//! that was read counts as acknowledged.
//!
//! ```text
//!   index   0        1       2       3       4
//!           absent   SET 1   SET 2   DEL     SET 3
//!                            ok      -       -        a reader may find 2, nothing, or 3
//! ```

use std::fmt;

/// The writes of one key, in order of sending.
#[derive(Debug)]
pub(crate) struct History {
    /// The value after each write. Position 0 is the state before the first write.
    values: Vec<Option<u64>>,
    /// The first position whose value may still be read.
    watermark: usize,
    /// Refused writes, which must never be read.
    refused: Vec<usize>,
}

/// A write in [`History`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position(usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// Nobody wrote the value.
    Invented { read: u64 },
    /// An acknowledged write is lost, or the value that it replaced is back.
    Lost { settled: Option<u64>, read: Option<u64> },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invented { read } => write!(f, "reads as {read}, which was never sent"),
            Self::Lost { settled, read } => {
                write!(f, "acknowledged as {settled:?}, reads as {read:?}: a lost write")
            }
        }
    }
}

impl History {
    /// Returns the history of a key that was never written.
    pub(crate) fn new() -> Self {
        Self { values: vec![None], watermark: 0, refused: Vec::new() }
    }

    /// Records that a write is sent: a value, or `None` for DEL.
    pub(crate) fn send(&mut self, value: Option<u64>) -> Position {
        self.values.push(value);
        Position(self.values.len() - 1)
    }

    /// Records that the write was acknowledged.
    pub(crate) fn acknowledge(&mut self, position: Position) {
        self.watermark = self.watermark.max(position.0);
    }

    /// Records that the write was refused and has no effect.
    pub(crate) fn refuse(&mut self, position: Position) {
        self.refused.push(position.0);
    }

    /// Records that a DEL found no key. It wrote nothing, so it counts as a read.
    pub(crate) fn found_nothing(&mut self, position: Position) -> Result<(), Violation> {
        self.settle(None, position.0)
    }

    /// Checks a value that a reader got while no write was in progress.
    pub(crate) fn read(&mut self, read: Option<u64>) -> Result<(), Violation> {
        self.settle(read, self.values.len())
    }

    fn settle(&mut self, read: Option<u64>, end: usize) -> Result<(), Violation> {
        let shows =
            |position: &usize| self.values[*position] == read && !self.refused.contains(position);
        if let Some(position) = (self.watermark..end).find(shows) {
            self.watermark = position;
            return Ok(());
        }
        match read {
            Some(read) if !(0..end).any(|position| shows(&position)) => {
                Err(Violation::Invented { read })
            }
            read => Err(Violation::Lost { settled: self.values[self.watermark], read }),
        }
    }
}

mod tests {
    use super::{History, Violation};

    /// Returns a history of two acknowledged writes.
    fn twice() -> History {
        let mut history = History::new();
        for value in [1, 2] {
            let position = history.send(Some(value));
            history.acknowledge(position);
        }
        history
    }

    #[test]
    fn only_the_last_acknowledged_value_may_be_read() {
        assert_eq!(twice().read(Some(2)), Ok(()));
        let lost = |read| Err(Violation::Lost { settled: Some(2), read });
        assert_eq!(twice().read(None), lost(None));
        assert_eq!(twice().read(Some(1)), lost(Some(1)));
        assert_eq!(twice().read(Some(9)), Err(Violation::Invented { read: 9 }));
        assert_eq!(History::new().read(None), Ok(()));
        assert_eq!(History::new().read(Some(1)), Err(Violation::Invented { read: 1 }));
    }

    #[test]
    fn a_write_in_doubt_may_appear_and_then_stays() {
        for read in [Some(2), None, Some(3)] {
            let mut history = twice();
            history.send(None);
            history.send(Some(3));
            assert_eq!(history.read(read), Ok(()));
        }
        let mut history = twice();
        history.send(Some(3));
        assert_eq!(history.read(Some(3)), Ok(()));
        assert!(history.read(Some(2)).is_err(), "it was shown");
        let mut history = twice();
        history.send(Some(3));
        assert_eq!(history.read(Some(2)), Ok(()));
        assert_eq!(history.read(Some(3)), Ok(()), "a peer may have had it");
        let position = history.send(Some(4));
        history.acknowledge(position);
        assert!(history.read(Some(3)).is_err(), "it was superseded");
    }

    #[test]
    fn a_refused_write_is_never_read() {
        let mut history = twice();
        let position = history.send(Some(3));
        history.refuse(position);
        assert_eq!(history.read(Some(3)), Err(Violation::Invented { read: 3 }));
        assert_eq!(history.read(Some(2)), Ok(()));
        let position = history.send(None);
        history.refuse(position);
        assert!(history.read(None).is_err());
    }

    #[test]
    fn a_del_that_finds_nothing_shows_a_lost_write() {
        let mut history = twice();
        let position = history.send(None);
        assert!(history.found_nothing(position).is_err());
        let mut history = History::new();
        history.send(Some(1));
        let position = history.send(None);
        assert_eq!(history.found_nothing(position), Ok(()), "1 was in doubt");
        assert_eq!(history.read(Some(1)), Ok(()), "and still is");
    }
}
