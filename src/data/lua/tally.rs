//! What the commands of scripts came to, for INFO.
//!
//! Those that succeed count at the node that runs the script. Those that fail travel with the replies, and count at the
//! client's node like its other errors.

use crate::command::Spec;
use base::{
    proto::{Style, reply::error_code},
    record::fields::{Body, Fields},
};

/// Failures that are kept for the requests that a client has sent together.
const FAILURES_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// In this turn, whose budget bounds them.
    succeeded: Vec<&'static Spec>,
    /// So many of them are of earlier requests.
    settled: usize,
    /// Of the request in progress.
    failed: Vec<FailedCall>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FailedCall {
    name: &'static str,
    /// None if it is unknown, or the script's own reply has it.
    pub code: Option<&'static str>,
    /// It was not even begun.
    pub is_refused: bool,
}

impl Tally {
    pub(super) const fn new() -> Self {
        Self { succeeded: Vec::new(), settled: 0, failed: Vec::new() }
    }

    #[inline]
    pub(super) fn on_success(&mut self, called: &'static Spec) {
        self.succeeded.push(called);
    }

    #[cold]
    pub(super) fn on_failure(&mut self, called: &Spec, error: &str, is_refused: bool) {
        if self.failed.len() < FAILURES_MAX {
            let code = error_code(error.as_bytes(), Style::Plain);
            self.failed.push(FailedCall { name: called.name, code, is_refused });
        }
    }

    /// The script answers an error, which is taken for that of its last failure.
    pub(super) fn on_error_reply(&mut self) {
        self.failed.last_mut().into_iter().for_each(|last| last.code = None);
    }

    /// Without a place for its failures the request does not count: it will be run again, or has been before.
    #[inline]
    pub(super) fn end_request(&mut self, failures: Option<&mut Vec<FailedCall>>) {
        match failures {
            Some(all) => {
                all.extend(self.failed.iter().take(FAILURES_MAX.saturating_sub(all.len())))
            }
            None => self.succeeded.truncate(self.settled),
        }
        self.failed.clear();
        self.settled = self.succeeded.len();
    }

    pub(super) fn take_succeeded(&mut self) -> impl Iterator<Item = &'static Spec> {
        self.settled = 0;
        self.succeeded.drain(..)
    }
}

impl FailedCall {
    #[must_use]
    pub fn called(&self) -> Option<&'static Spec> {
        Spec::all().find(|spec| spec.name == self.name)
    }

    /// Refused u8, the name of the command after its size, and the code.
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
