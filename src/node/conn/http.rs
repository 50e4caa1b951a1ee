//! Handles a connection that starts with an HTTP request, and decides who may see the page.

use super::{Connection, Host};
use base::{
    limits::Limits,
    proto::{
        Args, Dialect, Style,
        http::{self, Get, Refusal, Request},
    },
};
use data::{
    acl::{Context, DEFAULT_USER, Denial, Denied, Login},
    command::Spec,
};

impl Connection {
    /// Makes the connection accept only HTTP from now on, without requiring a login.
    pub fn serve_only_pages(&mut self) {
        (self.only_pages, self.login) = (true, Login::Nobody);
    }

    pub const fn serves_only_pages(&self) -> bool {
        self.only_pages
    }

    pub(super) fn is_http(&self, bytes: &[u8], limits: &Limits) -> bool {
        let is_first = self.dialect == Dialect::Detect && self.replies.is_new();
        self.only_pages || (is_first && http::begins_request(bytes, limits.line_size_max))
    }

    /// Answers the HTTP request and shuts the connection, so that no header is mistaken for a command. Returns the
    /// number of bytes consumed, or `None` if the request is incomplete.
    pub(super) fn take_http(&mut self, bytes: &[u8], host: &mut impl Host) -> Option<usize> {
        self.need = bytes.len() + 1;
        let Request { mut get, refusal, login } = http::parse(bytes)?;
        self.shut();
        let ticket = self.replies.next();
        let is_open = self.only_pages || host.refusal().is_some();
        if let Some(refusal) = refusal {
            self.refuse_page(get, refusal);
        } else if is_open || self.may_see(get, login, host) {
            get.hides_clients = !is_open && self.refusal_of("client|list").is_some();
            self.replies.answer(Style::Resp, |mut reply| host.page(get, ticket, &mut reply));
        }
        Some(bytes.len())
    }

    /// Returns whether the client may see the page, after a login with `login` (user and password) if given. If not,
    /// answers the request with a refusal.
    fn may_see(
        &mut self,
        get: Get,
        login: Option<(Vec<u8>, Vec<u8>)>,
        host: &mut impl Host,
    ) -> bool {
        if let Some((user, password)) = login {
            let user = if user.is_empty() { DEFAULT_USER } else { &user };
            let Ok(login) = host.log_in(Some(user), &password) else {
                host.deny(self, Denial::login("auth", user));
                let ticket = self.replies.next();
                self.replies.answer(Style::Resp, |mut reply| {
                    host.refuse_login(Some(get), ticket, &mut reply)
                });
                return false;
            };
            self.login = login;
        }
        if matches!(self.login, Login::Nobody) {
            self.refuse_page(get, Refusal::LOGIN);
            return false;
        }
        let refusal = get.page.commands().iter().find_map(|command| self.refusal_of(command));
        let Some((called, denied)) = refusal else { return true };
        host.deny(self, Denial::new(denied, Context::Alone, called.name, self.login.name()));
        let why = format!("this page is for users who may run {}", called.title());
        self.refuse_page(get, Refusal::forbidden(&why));
        false
    }

    /// Returns the command and the reason if the logged-in user may not run it.
    fn refusal_of(&self, command: &str) -> Option<(&'static Spec, Denied<'static>)> {
        let Login::User(user) = &self.login else { return None };
        let called = Spec::named(command.as_bytes()).expect("the table has it");
        Some((called, user.check(called, Args::NONE, self.db_number()).err()?))
    }

    fn refuse_page(&mut self, get: Get, refusal: Refusal<'_>) {
        self.replies.say(Style::Resp, |reply| get.refuse(reply, refusal));
    }
}
