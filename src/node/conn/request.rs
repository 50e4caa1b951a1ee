//! Routes a parsed request: to the strong databases, into a transaction, or to be answered at once.

use super::{Connection, Host, multi, own, parsed::Parsed, replies::Held};
use base::{
    limits::Limits,
    proto::{RequestError, Style},
};
use data::{
    acl::Login,
    command::{Command, CommandError, cluster},
};

impl Connection {
    /// Handles one request. Returns false if it must wait.
    #[inline]
    pub(super) fn request(
        &mut self,
        request: &Parsed<'_>,
        limits: &Limits,
        host: &mut impl Host,
    ) -> bool {
        match request.called.filter(|_| self.has_pushes()) {
            Some(called) => self.request_with_pushes(called, request, limits, host),
            None => self.route(request, limits, host),
        }
    }

    pub(super) fn route(
        &mut self,
        request: &Parsed<'_>,
        limits: &Limits,
        host: &mut impl Host,
    ) -> bool {
        let Parsed { called, args, command, style, .. } = *request;
        if self.readonly && called.is_some_and(|called| called.may_write) {
            self.stop_replica_reads();
        }
        if let Some(called) = called
            && let Some(is_taken) = self.take_strong((called, args), style, limits, host)
        {
            return is_taken;
        }
        if self.multi.is_open() && !command.as_ref().is_ok_and(multi::is_immediate) {
            self.queue(args, *command, style, limits, host);
            return true;
        }
        let never_waits = matches!(command, Ok(Command::Op { .. })) && !self.readonly;
        if !never_waits && command.as_ref().is_ok_and(|command| self.pause_before(command, host)) {
            return false;
        }
        self.answer(request, host);
        true
    }

    pub(super) fn refuse(&mut self, error: RequestError, style: Style) {
        let error = if self.login == Login::Nobody { error.before_login() } else { error };
        self.multi.mark_broken();
        self.replies.set_silent(self.reply_mode.is_silent());
        self.replies.say(style, |reply| match error.hint() {
            Some(hint) => reply.error_with_hint(error, hint),
            None => reply.error(error),
        });
    }

    fn answer(&mut self, request: &Parsed<'_>, host: &mut impl Host) {
        let Parsed { called, args, command, hashed, style } = *request;
        self.begin_reply();
        if let Some(called) = called {
            if !self.may(called, args, style, host) {
                return host.refuse(Some(called), self.replies.last().failed);
            }
            self.last.0 = Some(called);
            if matches!(command, Ok(Command::Exec)) && host.is_watched() {
                self.show_queued(host);
            }
            host.begin(called, args, self.db_number());
        }
        match command {
            Ok(command) => match host.refusal().filter(|_| !own::is_setup(command)) {
                Some(refusal) => self.replies.say(style, |reply| reply.error(refusal)),
                None if matches!(command, Command::Op { .. }) => {
                    self.hand_on(command, hashed, None, style, host);
                }
                None => self.carry_out(*command, style, host),
            },
            Err(error) => {
                if error.needs_strong_database() {
                    host.on_level_refusal();
                }
                self.say_error(*error, style)
            }
        }
        let answered = self.replies.last();
        match called {
            // Like Redis this counts malformed arguments as a failed call.
            Some(called) if answered.held == Held::No => {
                host.end(called, args, answered.failed);
            }
            Some(called) => {
                self.replies.remember(|alike, words| host.note((called, args), 1, alike, words));
            }
            None => {
                host.refuse(command.err().and_then(|error| error.spec()), answered.failed);
            }
        }
        if answered.alone {
            self.pause_until_answered();
        }
    }

    pub(super) fn say_error(&mut self, error: CommandError<'_>, style: Style) {
        let error = if self.speaks_cluster() { cluster::explained(error) } else { error };
        self.replies.say(style, |reply| error.write(reply));
    }

    pub(super) fn begin_reply(&mut self) {
        self.replies.set_silent(self.reply_mode.is_silent());
        self.reply_mode = self.reply_mode.next();
    }
}
