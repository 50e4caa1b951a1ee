//! The login of a connection, and the only place that decides whether its requests are allowed.

use std::sync::Arc;

use super::{Connection, Host, Pause, Transaction};
use base::{
    limits::Limits,
    proto::{Args, Stored, Style},
};
use data::{
    acl::{Context, DEFAULT_USER, Denial, Denied, Login, LoginError, User},
    command::{CommandError, Selected, Spec},
    store::strong::StrongDb,
    tx::Requests,
};

const NO_LOGIN: &str = "NOAUTH Authentication required.";
const HOW_TO_LOG_IN: &str = "send AUTH password, or AUTH user password";
pub(super) const NO_LOGIN_HELLO: &str = "NOAUTH HELLO must be called with the client already authenticated, \
    otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select \
    the RESP protocol version at the same time";
const NO_PASSWORDS: &str = "ERR AUTH <password> called without any password configured for the default user. \
                            Are you sure your configuration is correct?";

impl Connection {
    #[must_use]
    pub const fn login(&self) -> &Login {
        &self.login
    }

    /// Sets the login. The owner calls this when the connection opens, and when users have changed.
    pub fn set_login(&mut self, login: Login) {
        // An unfinished request is checked against the limits of the new login.
        (self.login, self.need) = (login, 0);
    }

    /// Pauses the connection, so that no request starts until [`Connection::resume`].
    pub fn defer(&mut self) {
        if !self.closing {
            self.paused.get_or_insert(Pause { size: usize::MAX, places: usize::MAX });
        }
    }

    /// Returns the limits for requests, which are small until the client has logged in.
    pub(super) const fn limits<'l>(&self, limits: &'l Limits) -> &'l Limits {
        if matches!(self.login, Login::Nobody) { &Limits::BEFORE_LOGIN } else { limits }
    }

    /// Returns whether a request may be executed or queued. If not, answers it with the reason.
    #[inline(always)]
    pub(super) fn may(
        &mut self,
        called: &'static Spec,
        args: Args<'_>,
        style: Style,
        host: &mut impl Host,
    ) -> bool {
        if !matches!(self.login, Login::Default) && !self.may_by_rules(called, args, style, host) {
            return false;
        }
        let Err(error) = host.admit(called, args) else { return true };
        self.say_error(CommandError::Fixed(error), style);
        false
    }

    /// Like `may`, but writes no reply. The request must not be a SELECT.
    #[inline(always)]
    pub(super) fn is_allowed(
        &self,
        (called, args): (&'static Spec, Args<'_>),
        host: &mut impl Host,
    ) -> bool {
        let is_allowed = match &self.login {
            Login::Default => true,
            Login::Nobody => false,
            Login::User(user) => user.check(called, args, self.db_number()).is_ok(),
        };
        is_allowed && host.admit(called, args).is_ok()
    }

    #[inline(never)]
    fn may_by_rules(
        &mut self,
        called: &'static Spec,
        args: Args<'_>,
        style: Style,
        host: &mut impl Host,
    ) -> bool {
        let denied = match &self.login {
            Login::Default => return true,
            Login::Nobody if called.is("no_auth") => return true,
            Login::Nobody => {
                self.replies.say(style, |reply| reply.error_with_hint(NO_LOGIN, HOW_TO_LOG_IN));
                return false;
            }
            Login::User(user) => {
                let db = self.strong.selects.map_or_else(|| self.db_number(), StrongDb::number);
                self.check(user, (called, args), db).err()
            }
        };
        let Some(denied) = denied else { return true };
        let context = if self.multi.is_open() { Context::Transaction } else { Context::Alone };
        let error = denied.error(called, self.login.name());
        host.deny(self, Denial::new(denied, context, called.name, self.login.name()));
        self.replies.say(style, |reply| reply.error(format_args!("NOPERM {error}")));
        false
    }

    /// Runs [`User::check`], and for a SELECT also checks that the user may use the selected database.
    fn check<'a>(
        &self,
        user: &User,
        (called, args): (&Spec, Args<'a>),
        db: u8,
    ) -> Result<(), Denied<'a>> {
        user.check(called, args, db)?;
        let may_select = self.selected_by(called, args).is_none_or(|db| user.may_use(db));
        if may_select { Ok(()) } else { Err(Denied::Database) }
    }

    /// Returns the number of the database that a request selects, if it is a valid SELECT.
    fn selected_by(&self, called: &Spec, args: Args<'_>) -> Option<u8> {
        let word = args.get(1).filter(|_| called.name == "select")?;
        Some(match Selected::of(word, self.strong.context.all_are_strong).ok()? {
            Selected::Level(db) => db.number(),
            Selected::Strong(db) => db.number(),
        })
    }

    /// Returns the error for EXEC if a queued request is refused because the user's ACL rules or the room for writes
    /// have changed since MULTI.
    pub(super) fn denied_since(
        &self,
        transaction: &Transaction,
        host: &mut impl Host,
    ) -> Option<String> {
        let mut db = self.db_number();
        for args in transaction.requests.iter() {
            let Ok(called) = Spec::of(args) else { continue };
            if let Login::User(user) = &self.login
                && let Err(denied) = self.check(user, (called, args), db)
            {
                let context = Context::Transaction;
                host.deny(self, Denial::new(denied, context, called.name, user.name()));
                return Some(format!("NOPERM {}", denied.error(called, user.name())));
            }
            if let Err(error) = host.admit(called, args) {
                return Some(error.to_owned());
            }
            db = self.selected_by(called, args).unwrap_or(db);
        }
        host.shortage_for(&transaction.requests).map(str::to_owned)
    }

    /// Checks the requests from index `first` on again, unless they were admitted under the user's current ACL rules.
    /// Returns whether all are allowed. If so, their scripts run under the current rules.
    pub(crate) fn renew_permission(&self, requests: &mut Requests, first: usize) -> bool {
        let present = self.login.limited();
        if self.is_logged_out() || requests.context.user.as_ref() == present {
            return !self.is_logged_out();
        }
        let is_allowed = present.is_none_or(|user| {
            (first..requests.len()).all(|at| {
                let mut db = requests.context.db.number();
                std::iter::once(requests.args(at)).chain(requests.commands(at)).all(|args| {
                    let Ok(called) = Spec::of(args) else { return true };
                    let is_allowed = self.check(user, (called, args), db).is_ok();
                    db = self.selected_by(called, args).unwrap_or(db);
                    is_allowed
                })
            })
        });
        if is_allowed {
            requests.context.user = present.cloned();
        }
        is_allowed
    }

    /// Whether the client has not logged in, or its user has been deleted.
    pub(crate) const fn is_logged_out(&self) -> bool {
        matches!(self.login, Login::Nobody)
    }

    /// Whether the current user may run MONITOR.
    pub(crate) fn may_monitor(&self) -> bool {
        let mut request = Stored::default();
        request.push_word(b"monitor");
        request.end_request();
        let args = request.get(0);
        let allows = |user: &Arc<User>| {
            Spec::of(args).is_ok_and(|called| user.check(called, args, self.db_number()).is_ok())
        };
        !self.is_logged_out() && self.login.limited().is_none_or(allows)
    }

    pub(super) fn auth(
        &mut self,
        user: Option<&[u8]>,
        password: &[u8],
        style: Style,
        host: &mut impl Host,
    ) {
        if self.log_in("auth", (user, password), style, host) {
            self.replies.ok(style);
        }
    }

    /// Logs in, and returns whether that succeeded. If not, answers the request with an error.
    pub(super) fn log_in(
        &mut self,
        command: &str,
        (user, password): (Option<&[u8]>, &[u8]),
        style: Style,
        host: &mut impl Host,
    ) -> bool {
        match host.log_in(user, password) {
            Ok(login) => {
                self.login = login;
                return true;
            }
            Err(LoginError::NoPassword) => {
                self.replies.say(style, |reply| reply.error(NO_PASSWORDS));
            }
            Err(LoginError::Wrong) => {
                host.deny(self, Denial::login(command, user.unwrap_or(DEFAULT_USER)));
                let ticket = self.replies.next();
                self.replies.answer(style, |mut reply| host.refuse_login(None, ticket, &mut reply));
            }
        }
        false
    }

    /// Returns the user if its permissions are restricted, so that there may be keys whose names it must not see.
    pub(super) fn limited_user(&self) -> Option<Arc<User>> {
        self.login.limited().cloned()
    }
}
