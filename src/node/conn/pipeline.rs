//! Pipelined RESP requests. Requests that have arrived together are parsed together, so that the host can prefetch all
//! their keys at once.

use smallvec::SmallVec;

use super::{Connection, Host, parsed::Parsed};
use base::{
    limits::Limits,
    proto::{Args, Dialect, Progress, Style, Workspace, resp},
    record::Db,
};
use data::{acl::Login, command::Command, store::PREFETCH_MAX};

/// Maximum size of a prefetched key, in bytes. A longer first argument is seldom a key, and takes longer to hash than
/// to look up.
const PREFETCHED_SIZE_MAX: usize = 256;

impl Connection {
    /// Handles the complete requests at the start of `bytes`, and returns the number of bytes consumed. Anything
    /// unusual is left to the caller.
    pub(super) fn take_pipeline(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        workspace: &mut Workspace,
        host: &mut impl Host,
    ) -> usize {
        if !self.takes_pipelines()
            || self.dropping.is_some()
            || self.progress != Progress::default()
        {
            return 0;
        }
        let requests = resp::pipeline(bytes, PREFETCH_MAX, limits, workspace);
        if self.is_in_engine() {
            return self.take_strong_pipeline(requests, limits, host);
        }
        let mut hashed = SmallVec::<[_; PREFETCH_MAX]>::new();
        if requests.len() > 1 {
            let keys = requests.clone().map(|(args, _)| likely_key(args));
            host.prefetch(self.db, keys, |key| hashed.push(key));
        }
        let (mut taken, mut hashed, mut run) = (0, hashed.iter(), None);
        let mut is_direct = self.is_direct();
        for (args, size) in requests {
            let (hashed, (called, command)) = (hashed.next(), Command::called(args));
            if is_direct
                && let (Some(called), Ok(Command::Op { op })) = (called, &command)
                && self.may_direct((called, args), host)
            {
                self.answer_direct((called, args), hashed, op, &mut run, host);
            } else {
                self.end_run(&mut run, host);
                let (command, style) = (&command, self.spoken(Style::Resp));
                if !self.request(&Parsed { called, args, command, hashed, style }, limits, host) {
                    break;
                }
                is_direct = self.is_direct();
            }
            (self.last.1, taken) = (size, taken + size);
            self.maybe_pause(limits);
            if !self.takes_pipelines() || self.is_in_engine() {
                break;
            }
        }
        self.end_run(&mut run, host);
        taken
    }

    /// Returns the selected database and the likely key of the first request in `bytes`.
    pub fn first_key<'b>(&self, bytes: &'b [u8]) -> Option<(Db, &'b [u8])> {
        Some((
            self.db,
            resp::first_argument(bytes).filter(|_| self.speaks_resp() && !self.is_in_engine())?,
        ))
    }

    /// Whether the client has sent RESP, and is logged in or needs no login.
    pub fn speaks_resp(&self) -> bool {
        self.dialect == Dialect::Resp && !matches!(self.login, Login::Nobody)
    }

    /// Whether the next request may be parsed as part of a pipeline. Any request may change this.
    pub(super) fn takes_pipelines(&self) -> bool {
        self.parses() && self.speaks_resp()
    }
}

/// Returns the argument that is probably the request's key. A wrong guess costs only time.
#[inline]
fn likely_key(args: Args<'_>) -> &[u8] {
    let is_eval = args.len() > 3 && matches!(args.get(0), Some([b'E' | b'e', b'V' | b'v', ..]));
    args.get(if is_eval { 3 } else { 1 })
        .filter(|key| key.len() <= PREFETCHED_SIZE_MAX)
        .unwrap_or_default()
}
