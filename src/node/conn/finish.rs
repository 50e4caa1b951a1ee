//! Runs the requests of a transaction that are about the connection or its node, such as SUBSCRIBE, INFO and CONFIG.
//!
//! The leader runs the other requests, and answers `QUEUED` for these. The connection then writes the reply to EXEC
//! piece by piece, and runs each of these requests when it reaches its position in the reply. Only a subscription takes
//! effect earlier, at its position in the log.
//!
//! From EXEC until the end of its reply no other request starts, and push messages are held back.

use super::{Connection, Done, Host, finishing::Finishing};
use base::{buffer::OutBuf, limits::Limits, proto::Style, time::Millis};
use data::command::{Ask, Command};

const CLOSING: &str = "ERR the connection is being closed";

impl Connection {
    /// Returns whether EXEC must wait until the other shards know what the transaction will subscribe to.
    pub(super) fn awaits_shards(&mut self, style: Style, host: &mut impl Host) -> bool {
        let announces = |requests| host.announce(requests, self.replies.next());
        let waits = self.multi.requests().is_some_and(announces);
        if waits {
            self.replies.set_silent(false);
            self.replies.answer(style, |_| Done::Later(0));
        }
        waits
    }

    /// Stores the state of a transaction that has just been submitted to the leader.
    pub(super) fn begin_finishing(&mut self, finishing: Box<Finishing>) {
        if !finishing.is_ready() {
            self.change_pushes(|pushes| pushes.is_plain = finishing.style == Style::Plain);
        }
        self.finishing = Some(finishing);
    }

    /// Handles the leader's reply to a transaction that the connection has to finish.
    pub(crate) fn on_executed(&mut self, reply: &[u8], is_carried_out: bool, limits: &Limits) {
        self.end_place(true, limits);
        let Some(own) = &mut self.finishing else { return };
        let is_in_doubt = own.on_reply(reply, is_carried_out);
        if let Some(db) = own.selects.filter(|_| is_carried_out) {
            self.select_strong(db);
        }
        if is_in_doubt || self.closing {
            self.shut();
        }
    }

    /// Handles the confirmation that the leader counts the transaction's next subscription. `counts` are the
    /// connection's current numbers of channel, pattern and shard channel subscriptions.
    pub(crate) fn on_confirmed(&mut self, answer: OutBuf, counts: [usize; 3]) {
        self.change_pushes(|pushes| pushes.subscriptions = counts);
        if let Some(own) = &mut self.finishing {
            own.on_confirmed(answer);
        }
    }

    /// Continues to write the reply to EXEC, until it is complete or the connection must pause.
    #[cold]
    pub(super) fn finish(&mut self, limits: &Limits, host: &mut impl Host) {
        while self.parses() && self.write_piece() {
            self.carry_out_next(host);
            if self.replies.has_open() && !self.closing {
                self.pause_until_answered();
            } else if !self.closing {
                self.maybe_pause(limits);
            }
        }
        if let Some(own) = self.finishing.take_if(|own| !own.has_pieces()) {
            self.push_message(own.pushed.pending());
            self.end_transaction(host);
        }
    }

    /// Tells the host that EXEC has its reply, and sends the messages that were held back for it.
    pub(super) fn end_transaction(&mut self, host: &mut impl Host) {
        let held = host.end_transaction();
        if !held.is_empty() {
            self.push_message(&held);
        }
    }

    /// Completes the reply to EXEC when the connection is shut. The requests that have not started get an error.
    #[cold]
    pub(super) fn give_up_finishing(&mut self) {
        let Some(own) = self.finishing.as_ref().filter(|own| own.has_pieces()) else { return };
        let style = own.style;
        while self.write_piece() {
            self.replies.say(style, |reply| reply.error(CLOSING));
        }
        self.finishing = None;
    }

    /// Writes the next piece of the leader's reply. Returns whether a request for the connection follows that piece.
    fn write_piece(&mut self) -> bool {
        let Some(own) = &mut self.finishing else { return false };
        self.replies.set_silent(own.is_silent);
        if let Some(piece) = own.pop_piece().filter(|piece| !piece.is_empty()) {
            self.replies.say(own.style, |reply| reply.one_written(&piece));
        }
        own.has_pieces()
    }

    fn carry_out_next(&mut self, host: &mut impl Host) {
        let Some(own) = &mut self.finishing else { return };
        let (Some(request), style) = (own.pop_request(), own.style) else { return };
        match Command::parse(request.get(0)) {
            Ok(Command::Subscribe(_)) => {
                let answer = own.pop_confirmation().unwrap_or_default();
                // The confirmation is a push message, so CLIENT REPLY does not suppress it.
                self.replies.set_silent(false);
                self.replies.say(style, |reply| reply.one_written(answer.pending()));
            }
            Ok(command) => self.carry_out(without_waiting(command), style, host),
            Err(error) => self.say_error(error, style),
        }
    }
}

/// Sets the timeout of WAIT and WAITAOF to zero, so that they return at once: nothing blocks in a transaction.
const fn without_waiting(mut command: Command<'_>) -> Command<'_> {
    if let Command::Wait { timeout, .. } | Command::Ask(Ask::WaitAof { timeout, .. }) = &mut command
    {
        *timeout = Some(Millis(0));
    }
    command
}
