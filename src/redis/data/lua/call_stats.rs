//! Counts the outcomes of the commands that scripts call, for INFO, and keeps these commands for MONITOR.
//!
//! Successful commands are counted at the node that runs the script. Failed ones are sent back with the replies, and
//! are counted at the client's node like its other errors.

use crate::command::Spec;
use base::{
    proto::{Args, Stored, Style, reply::error_code},
    record::fields::{Body, Fields},
};

/// Maximum number of failures that are kept for the requests that a client has sent together.
const FAILURES_MAX: usize = 64;
/// Maximum size in bytes of the commands that are kept for MONITOR in one turn. Further ones are not shown.
const SHOWN_SIZE_MAX: usize = 4 * 1024 * 1024;
/// Bytes that a command counts for in that limit, in addition to its own size.
const SHOWN_COST: usize = 128;

#[derive(Clone, Debug, Default)]
pub(super) struct CallStats {
    /// The commands that succeeded in this turn, each with its nanoseconds. The turn's budget bounds their number.
    succeeded: Vec<(&'static Spec, u64)>,
    /// Whether a client of this node runs MONITOR.
    pub(super) is_monitored: bool,
    /// The commands of this turn for MONITOR, each with its database, and their total size.
    shown: Vec<(u8, Stored)>,
    shown_size: usize,
    /// Number of entries at the front of `succeeded` and of `shown` that belong to earlier requests.
    settled: (usize, usize),
    /// The commands that failed in the current request.
    failed: Vec<FailedCall>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FailedCall {
    name: &'static str,
    /// The error code. `None` if the script's own reply carries it.
    pub code: Option<&'static str>,
    /// Whether the command was rejected before it started.
    pub is_refused: bool,
}

impl CallStats {
    pub(super) const fn new() -> Self {
        Self {
            succeeded: Vec::new(),
            is_monitored: false,
            shown: Vec::new(),
            shown_size: 0,
            settled: (0, 0),
            failed: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn on_success(&mut self, called: &'static Spec, nanos: u64) {
        self.succeeded.push((called, nanos));
    }

    #[cold]
    pub(super) fn show(&mut self, db: u8, request: Args<'_>) {
        if self.shown_size + request.size() <= SHOWN_SIZE_MAX {
            let mut stored = Stored::default();
            stored.push(request);
            self.shown.push((db, stored));
            self.shown_size += request.size() + SHOWN_COST;
        }
    }

    #[cold]
    pub(super) fn on_failure(&mut self, called: &Spec, error: &str, is_refused: bool) {
        if self.failed.len() < FAILURES_MAX {
            let code = error_code(error.as_bytes(), Style::Plain).or(Some("ERR"));
            self.failed.push(FailedCall { name: called.name, code, is_refused });
        }
    }

    /// Notes that the script replies with an error. That is assumed to be the error of its last failed command, whose
    /// code is cleared so that it is not counted twice.
    pub(super) fn on_error_reply(&mut self) {
        self.failed.last_mut().into_iter().for_each(|last| last.code = None);
    }

    /// Ends a request, and appends its failed commands to `failures`. If that is `None`, the request is not counted at
    /// all, because it will be run again or has been run before.
    #[inline]
    pub(super) fn end_request(&mut self, failures: Option<&mut Vec<FailedCall>>) {
        match failures {
            Some(all) => {
                all.extend(self.failed.iter().take(FAILURES_MAX.saturating_sub(all.len())))
            }
            None => {
                self.succeeded.truncate(self.settled.0);
                self.shown.truncate(self.settled.1);
            }
        }
        self.failed.clear();
        self.settled = (self.succeeded.len(), self.shown.len());
    }

    pub(super) fn take_succeeded(&mut self) -> impl Iterator<Item = (&'static Spec, u64)> {
        self.settled.0 = 0;
        self.succeeded.drain(..)
    }

    #[inline]
    pub(super) fn take_shown(&mut self) -> Vec<(u8, Stored)> {
        (self.settled.1, self.shown_size) = (0, 0);
        std::mem::take(&mut self.shown)
    }
}

impl FailedCall {
    #[must_use]
    pub fn called(&self) -> Option<&'static Spec> {
        Spec::all().find(|spec| spec.name == self.name)
    }

    /// Writes `is_refused` as one byte, the command's name with a length prefix, and the error code.
    pub fn encode(&self, out: Body<'_>) {
        out.flag(self.is_refused)
            .sized(self.name.as_bytes())
            .rest(self.code.unwrap_or_default().as_bytes());
    }

    #[must_use]
    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (is_refused, name) = (fields.flag()?, fields.sized()?);
        let name = Spec::all().find(|spec| spec.name.as_bytes() == name)?.name;
        Some(Self { name, code: error_code(fields.rest()?, Style::Plain), is_refused })
    }
}
