//! Runs: requests in a row to the Raft engine share one place, and their replies come in parts.
//!
//! A run is opened only while no other kind of place is open. So each is the first place when its replies come, and
//! they go straight to the output.

use super::{Place, Replies};
use crate::conn::{
    Ticket,
    hold::{begin_frame, end_frame},
};
use base::{
    buffer::{OutBuf, Shared},
    proto::{Style, reply::ReplyWriter},
};

impl Replies {
    pub(in crate::conn) const fn takes_runs(&self) -> bool {
        self.others == 0
    }

    /// The ticket of the run that the next request joins, or else of the one that it opens.
    #[inline]
    pub(in crate::conn) fn run_for(&self, style: Style, is_alone: bool) -> Ticket {
        let is_plain = !is_alone && !self.silent && self.hold.is_none();
        let joins = self.places.back().is_some_and(|last| {
            last.is_run && last.reply.is_none() && last.style == style && !last.silent
        });
        Ticket(self.next().0 - u64::from(is_plain && joins && self.is_run_open))
    }

    /// A request of so many bytes is in that run.
    #[inline]
    pub(in crate::conn) fn add_to_run(
        &mut self,
        (ticket, style): (Ticket, Style),
        size: usize,
        is_alone: bool,
    ) {
        if ticket == self.next() {
            let silent = self.silent;
            self.places.push_back(Place {
                style,
                reply: None,
                expected: 0,
                wait: None,
                silent,
                note: None,
                is_run: true,
            });
        }
        self.places.back_mut().into_iter().for_each(|run| run.expected += size);
        (self.expected, self.is_run_open) = (self.expected + size, !is_alone);
    }

    /// Replies of the first run, whole and in its style.
    #[inline]
    pub(in crate::conn) fn extend_run(&mut self, replies: &[u8]) {
        let Some(run) = self.places.front().filter(|run| !run.silent && !replies.is_empty()) else {
            return;
        };
        if self.hold.is_some() {
            begin_frame(&mut self.output);
        }
        self.output.extend(replies);
        if self.hold.is_some() {
            end_frame(&mut self.output, replies.len(), run.style);
        }
    }

    /// The same for a large value.
    pub(in crate::conn) fn extend_run_by(&mut self, value: &Shared) {
        if self.hold.is_some() {
            let mut reply = OutBuf::new();
            ReplyWriter::new(&mut reply, Style::Resp).bulk(value.bytes());
            self.extend_run(reply.pending());
        } else if self.places.front().is_some_and(|run| !run.silent) {
            self.splice(value.clone());
        }
    }

    /// The first run has all its replies, or else no more requests join it: its memory counts until it ends.
    pub(in crate::conn) fn end_run(&mut self, is_complete: bool) {
        self.is_run_open &= self.places.len() > 1;
        if is_complete {
            self.expected -= self.places.front().map_or(0, |run| run.expected);
            self.pop();
            self.follow();
        }
        self.pass_to_hold();
    }

    /// Bytes that the client could read, or that wait only for the disk.
    pub(in crate::conn) const fn unread(&self) -> usize {
        self.size() - self.expected - self.behind
    }
}
