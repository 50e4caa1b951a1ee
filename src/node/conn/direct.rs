//! The fast path from parser to reply, for single-key operations that need no other node.
//!
//! Their replies are written straight to the output, without a ticket or a place in the reply queue. Consecutive
//! requests of the same kind form a [`Run`], which has one mark in the `Gate` and one `Note`, and is counted once.
//! Clients see no difference from the general path (`tests/node/direct.rs`).

use super::{Connection, Host, Wait, own::ReplyMode};
use base::proto::{Args, Style};
use data::{
    command::{Spec, op::Op},
    store::Key,
};

/// Consecutive requests of one command whose replies have the same `Wait`. A request that failed is a run of its own.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    pub called: &'static Spec,
    /// The arguments of the first request.
    args: Args<'a>,
    pub times: u32,
    pub wait: Option<Wait>,
    /// The error code of the reply, if the request failed.
    pub failed: Option<&'static str>,
}

impl Connection {
    /// Whether operations may take the fast path. The result is valid until a request takes the general path.
    #[inline]
    pub(super) fn is_direct(&self) -> bool {
        self.reply_mode == ReplyMode::On
            && !self.readonly
            && !self.multi.is_open()
            && self.replies.is_direct()
    }

    /// Whether this request may take the fast path. If not, it takes the general path, which also produces any error
    /// for it.
    #[inline(always)]
    pub(super) fn may_direct(
        &self,
        (called, args): (&'static Spec, Args<'_>),
        host: &mut impl Host,
    ) -> bool {
        host.is_direct(self.db) && self.is_allowed((called, args), host)
    }

    #[inline(always)]
    pub(super) fn answer_direct<'a>(
        &mut self,
        (called, args): (&'static Spec, Args<'a>),
        hashed: Option<&Key<'_>>,
        op: &Op<'_>,
        run: &mut Option<Run<'a>>,
        host: &mut impl Host,
    ) {
        let (db, style) = (self.db, self.spoken(Style::Resp));
        let mut large = None;
        let (start, wait, failed) = self
            .replies
            .write_direct(style, |reply| host.execute_direct(db, hashed, op, (reply, &mut large)));
        if let Some(value) = large {
            self.replies.splice(value);
        }
        if let Some(run) = run
            && std::ptr::eq(run.called, called)
            && run.wait == wait
            && run.failed.or(failed).is_none()
        {
            run.times += 1;
            return;
        }
        self.end_run(run, host);
        self.replies.begin_run(start, wait, failed);
        *run = Some(Run { called, args, times: 1, wait, failed });
    }

    #[inline]
    pub(super) fn end_run(&mut self, run: &mut Option<Run<'_>>, host: &mut impl Host) {
        let Some(run @ Run { called, args, times, wait, .. }) = run.take() else { return };
        self.last.0 = Some(called);
        host.end_run(self.db, &run);
        if wait.is_some() {
            self.replies.remember(|alike, words| host.note((called, args), times, alike, words));
        }
    }
}
