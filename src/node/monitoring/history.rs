//! What the driver reports about the node's history and its archive.

use serde_json::{Value, json};

use super::problems::{Kind, size};
use base::time::Millis;

/// An archive that lags this much is a problem, even if nothing has failed. Its disk hangs or is too slow.
const LAG_MAX: Millis = Millis(30_000);

/// The history in the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct History {
    /// The strong databases can be recovered to any moment since this time, in Unix milliseconds.
    pub since_ms: u64,
    /// The size of the files that only the history needs.
    pub bytes: u64,
}

impl History {
    /// Returns the text of the line in STATUS.
    pub(crate) fn describe(self, now_ms: u64) -> String {
        let span = span(now_ms.saturating_sub(self.since_ms));
        format!("goes back {span}, with {} in old files", size(self.bytes))
    }

    /// Returns the object in `/status.json`.
    pub(crate) fn json(self, now_ms: u64, archive: Option<ArchiveState>) -> Value {
        json!({
            "since_ms": self.since_ms,
            "span_ms": now_ms.saturating_sub(self.since_ms),
            "bytes": self.bytes,
            "archive_lag_ms": archive.map(|archive| archive.lag.0),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ArchiveState {
    /// The time since the archive last had the whole log, or since the node started.
    pub lag: Millis,
    pub failure: Option<ArchiveFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ArchiveFailure {
    Full,
    Missing,
    Other,
}

impl ArchiveState {
    pub(crate) fn problem(self) -> Option<(Kind, String)> {
        let why = match self.failure {
            Some(ArchiveFailure::Full) => "its disk is full; free some space there",
            Some(ArchiveFailure::Missing) => "its directory does not exist; mount or create it",
            Some(ArchiveFailure::Other) => {
                "it can't be written; remove the cause that the log names"
            }
            None if self.lag >= LAG_MAX => "its disk hangs or is slow; check that disk",
            None => return None,
        };
        let lag = span(self.lag.0);
        let text =
            format!("the archive is {lag} behind, because {why}, and it catches up by itself");
        Some((Kind::ArchiveBehind, text))
    }
}

/// Formats a time span, rounded down.
fn span(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..3600 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_is_never_overstated() {
        let history = History { since_ms: 1000, bytes: 3 << 20 };
        for (now_ms, span) in [(0, "0 s"), (120_999, "119 s"), (90_120_999, "25 h 1 min")] {
            let expected = format!("goes back {span}, with 3.0 MiB in old files");
            assert_eq!(history.describe(now_ms), expected);
        }
    }

    #[test]
    fn an_archive_that_hangs_becomes_a_problem_without_any_failure() {
        let problem = |lag| ArchiveState { lag: Millis(lag), failure: None }.problem();
        assert_eq!(problem(29_999), None);
        assert!(problem(30_000).is_some_and(|(_, text)| text.contains("30 s behind")));
    }
}
