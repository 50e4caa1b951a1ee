//! The commands that a connection answers by itself, and the passing of all others to its host.

use super::{
    Connection, Host, Request, Transaction,
    login::NO_LOGIN_HELLO,
    multi::{self, NotQueued},
};
use base::{
    limits::Limits,
    proto::{Args, RequestError, Style},
    record::Db,
};
use data::{
    acl::Login,
    command::{Ask, ClientAsk, Command, CommandError, Fact, Spec, about, cluster, facts, help},
    store::Key,
};

pub(super) const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const OTHER_DB: &str = "ERR SELECT of another database is not supported between MULTI and EXEC: a \
    transaction is in one database";

const OTHER_LEVEL: &str = "ERR a transaction can select only strong databases; use 0 or 3 to 15, or run \
    quorate strong-databases all";

/// Which requests are answered, as CLIENT REPLY sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ReplyMode {
    Off,
    On,
    /// All requests but the next one are answered.
    Skip,
}

impl ReplyMode {
    /// Whether the next request gets no reply.
    pub(super) const fn is_silent(self) -> bool {
        matches!(self, Self::Off | Self::Skip)
    }

    /// Returns the mode after a request that does not set it.
    pub(super) const fn next(self) -> Self {
        match self {
            Self::Off => Self::Off,
            Self::On | Self::Skip => Self::On,
        }
    }
}

/// Whether a command is answered in any state of the node. Such commands concern only the connection, and clients send
/// them before anything else.
pub(super) const fn is_setup(command: &Command<'_>) -> bool {
    matches!(
        command,
        Command::Client(_)
            | Command::Command { .. }
            | Command::Hello { login: None, .. }
            | Command::Help { .. }
            | Command::Info { .. }
            | Command::Proto { .. }
            | Command::Quit
            | Command::ReadOnly { .. }
            | Command::Reset
            | Command::Select { .. }
    )
}

impl Connection {
    /// Whether a command must wait for all earlier requests, because it reads this node's replica or their results, or
    /// changes the user on whose behalf they run.
    fn waits(&self, command: &Command<'_>) -> bool {
        match command {
            Command::Ask(_)
            | Command::Auth { .. }
            | Command::Hello { login: Some(_), .. }
            | Command::Reset
            | Command::DbSize
            | Command::FlushAll
            | Command::FlushDb
            | Command::Keys { .. }
            | Command::RandomKey
            | Command::Records { .. }
            | Command::Replicas { .. }
            | Command::Scan { .. }
            | Command::Wait { .. } => true,
            Command::Subscribe(_) => !self.is_subscribing(),
            Command::Info { .. } | Command::Save { .. } => self.db.number() == Db::STRONG.number(),
            Command::Op { op } => self.readonly && op.is_read(),
            Command::Exists { .. } | Command::Lcs { .. } | Command::MGet { .. } => self.readonly,
            _ => false,
        }
    }

    /// Pauses the connection if a command can't start yet. Returns whether the connection is paused.
    #[inline(never)]
    pub(super) fn pause_before(&mut self, command: &Command<'_>, host: &mut impl Host) -> bool {
        if self.replies.has_open() && self.waits(command) {
            self.pause_until_answered();
        } else if self.has_script(command) && host.defers_script() {
            self.paused = Some(super::Pause { size: usize::MAX, places: usize::MAX });
        }
        self.is_paused()
    }

    fn has_script(&self, command: &Command<'_>) -> bool {
        let is_script = |args| Spec::of(args).is_ok_and(Spec::runs_script);
        match command {
            Command::Eval(_) | Command::Script(_) => true,
            Command::Exec => self.multi.requests().is_some_and(|all| all.iter().any(is_script)),
            _ => false,
        }
    }

    /// Executes a command that concerns only this connection, and passes any other to the host.
    pub(super) fn carry_out(&mut self, command: Command<'_>, style: Style, host: &mut impl Host) {
        match command {
            Command::Ask(Ask::Cluster(args)) if !self.speaks_cluster() => {
                self.say_error(cluster::off(args), style);
            }
            Command::Auth { user, password } => self.auth(user, password, style, host),
            Command::Client(ask) => self.client(ask, style),
            Command::Command { ask, names } => {
                self.replies.say(style, |reply| about::commands(ask, names, reply));
            }
            Command::Discard | Command::Multi | Command::Unwatch => {
                let done = self.begin_or_end(&command);
                self.say_done(done, style);
            }
            Command::Echo { message } | Command::Ping { message: Some(message) } => {
                self.replies.say(style, |reply| reply.bulk(message));
            }
            Command::Exec => self.exec(style, host),
            Command::Fact(Fact::Role) => self.tell_role(&host.role(), style),
            Command::Fact(fact) => self.replies.say(style, |reply| facts::answer(fact, reply)),
            Command::Hello { version, login, name } => {
                if login.is_none_or(|(user, password)| {
                    self.log_in("hello", (Some(user), password), style, host)
                }) {
                    self.hello((version, name), style, host);
                }
            }
            Command::Help { topic } => self.replies.say(style, |reply| match help::text(topic) {
                Some(text) => reply.lines(&text),
                None => reply.error("ERR no help for that; HELP lists the commands"),
            }),
            Command::Ping { message: None } => {
                self.replies.say(style, |reply| reply.simple("PONG"))
            }
            // This reply is in the new protocol already, like that of HELLO.
            Command::Proto { dialect } => {
                self.dialect = dialect;
                self.replies.ok(self.spoken(Style::of_line(dialect, false)));
            }
            Command::Quit => {
                self.shut();
                self.replies.ok(style);
            }
            Command::ReadOnly { on } => {
                self.readonly = on && (!self.speaks_cluster() || host.is_cluster_replica());
                self.replies.ok(style);
            }
            Command::Reset => {
                self.login = host.before_login();
                self.pushes.take().into_iter().for_each(|_| host.stop_pushes());
                self.reset(style);
            }
            Command::Subscribe(wish) => self.subscribe(wish, style, host),
            Command::Watch { keys } => self.watch(keys, style, host),
            of_host => {
                let may_change_users =
                    matches!(of_host, Command::Ask(Ask::Acl(_) | Ask::ConfigSet(_)));
                self.hand_on(&of_host, None, None, style, host);
                if may_change_users {
                    self.renew_login(host);
                }
            }
        }
    }

    /// Refreshes the login, so that the next request is checked against the new ACL rules. Shuts the connection if its
    /// user is gone.
    fn renew_login(&mut self, host: &impl Host) {
        match host.renewed(&self.login) {
            Some(login) => self.login = login,
            None => self.shut(),
        }
    }

    fn say_done(&mut self, done: Result<(), &str>, style: Style) {
        self.replies.say(style, |reply| match done {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        });
    }

    fn reset(&mut self, style: Style) {
        (self.db, self.readonly, self.resp3) = (Db::STRONG, false, false);
        self.reply_mode = ReplyMode::On;
        self.replies.set_silent(false);
        self.name = Box::default();
        self.reset_strong();
        self.multi.clear();
        let style = if style == Style::Plain { style } else { Style::Resp };
        self.replies.say(style, |reply| reply.simple("RESET"));
    }

    /// Passes a command to the host for execution.
    #[inline]
    pub(super) fn hand_on(
        &mut self,
        command: &Command<'_>,
        hashed: Option<&Key<'_>>,
        transaction: Option<&Transaction>,
        style: Style,
        host: &mut impl Host,
    ) {
        let (db, strong_db, readonly) = (self.db, self.strong.context.db, self.readonly);
        let (ticket, user) = (self.replies.next(), self.limited_user());
        let speaks_cluster = self.speaks_cluster();
        self.replies.answer(style, |reply| {
            host.execute(Request {
                db,
                strong_db,
                command,
                hashed,
                reply,
                ticket,
                readonly,
                speaks_cluster,
                user,
                transaction,
            })
        });
    }

    /// Queues a request between MULTI and EXEC, and answers `QUEUED` or an error.
    pub(super) fn queue(
        &mut self,
        args: Args<'_>,
        command: Result<Command<'_>, CommandError<'_>>,
        style: Style,
        limits: &Limits,
        host: &mut impl Host,
    ) {
        self.begin_reply();
        if let Some(error) = command.err().filter(|error| multi::is_early(error, args.len())) {
            if matches!(error, CommandError::Arity { name: "exec", .. }) {
                self.multi.clear();
                self.unwatch_strong();
            }
            self.multi.mark_broken();
            self.say_error(error, style);
            return host.refuse(error.spec(), self.replies.last().failed);
        }
        if let Ok(called) = Spec::of(args)
            && !self.may(called, args, style, host)
        {
            self.multi.mark_broken();
            return host.refuse(Some(called), self.replies.last().failed);
        }
        let allowed = self.may_queue_strong(args).unwrap_or_else(|| {
            if self.is_in_engine() && command.as_ref().map_or(true, multi::is_about_node) {
                self.multi.leave_some();
                return Ok(());
            }
            command.map_or(Ok(()), |command| multi::may_queue(&command, self.db))
        });
        let queued = self.multi.queue(args, allowed, self.transaction_room(limits));
        self.replies.say(style, |reply| match queued {
            Ok(()) => reply.simple("QUEUED"),
            Err(NotQueued::Forbidden) => {
                reply.error("ERR Command not allowed inside a transaction");
            }
            Err(NotQueued::Full) => {
                reply.error(RequestError::TransactionSize { max: limits.request_size_max });
            }

            Err(NotQueued::NotOffered) => {
                let name = String::from_utf8_lossy(args.get(0).unwrap_or_default());
                let name = name.to_ascii_uppercase();
                reply.error(format_args!("ERR {name} is not supported between MULTI and EXEC"));
            }
            Err(NotQueued::OtherDb) => reply.error(OTHER_DB),
            Err(NotQueued::OtherLevel) => reply.error(OTHER_LEVEL),
        });
        if matches!(queued, Err(NotQueued::OtherLevel)) {
            host.on_level_refusal();
        }
        if queued.is_err() {
            host.refuse(Spec::of(args).ok(), self.replies.last().failed);
        }
    }

    /// Reports the requests that EXEC is about to execute to the host, for MONITOR.
    pub(super) fn show_queued(&self, host: &mut impl Host) {
        for args in self.multi.requests().into_iter().flat_map(|requests| requests.iter()) {
            if let Ok(called) = Spec::of(args) {
                host.begin(called, args, self.db_number());
            }
        }
    }

    fn exec(&mut self, style: Style, host: &mut impl Host) {
        if !self.multi.is_open() {
            return self.replies.say(style, |reply| reply.error("ERR EXEC without MULTI"));
        }
        match self.multi.take() {
            Some(transaction) => {
                if let Some(denied) = self.denied_since(&transaction, host) {
                    let code = "EXECABORT Transaction discarded because of:";
                    return self.replies.say(style, |reply| {
                        reply.error(format_args!("{code} {denied}"));
                    });
                }
                self.hand_on(&Command::Exec, None, Some(&transaction), style, host);
            }
            None => self.replies.say(style, |reply| reply.error(ABORTED)),
        }
    }

    /// Handles WATCH where it is not allowed: in a transaction, or in database 1 or 2.
    fn watch(&mut self, keys: Args<'_>, style: Style, host: &mut impl Host) {
        if self.multi.is_open() {
            return self
                .replies
                .say(style, |reply| reply.error("ERR WATCH inside MULTI is not allowed"));
        }
        self.hand_on(&Command::Watch { keys }, None, None, style, host);
        self.multi.on_refused();
    }

    /// Executes MULTI, DISCARD or UNWATCH.
    fn begin_or_end(&mut self, command: &Command<'_>) -> Result<(), &'static str> {
        match (command, self.multi.is_open()) {
            (Command::Discard, true) => {
                self.multi.clear();
                self.unwatch_strong();
            }
            (Command::Discard, false) => return Err("ERR DISCARD without MULTI"),
            (Command::Multi, true) => return Err("ERR MULTI calls can not be nested"),
            (Command::Multi, false) => self.multi.open(),
            _ => {
                self.multi.unwatch();
                self.unwatch_strong();
            }
        }
        Ok(())
    }

    /// Executes HELLO, which may set the RESP version and the client name.
    fn hello(
        &mut self,
        (version, name): (Option<u8>, Option<&[u8]>),
        style: Style,
        host: &impl Host,
    ) {
        if self.login == Login::Nobody {
            return self.replies.say(style, |reply| reply.error(NO_LOGIN_HELLO));
        }
        if let Some(refusal) = host.refusal_of_hello().filter(|_| self.speaks_cluster()) {
            return self.replies.say(style, |reply| reply.error(refusal));
        }
        if let Some(version) = version {
            self.resp3 = version == 3;
        }
        if let Some(name) = name {
            self.name = name.into();
        }
        // This reply is in the new version already.
        let style = if style == Style::Plain { style } else { self.spoken(Style::Resp) };
        let (version, id) = (if self.resp3 { 3 } else { 2 }, self.id as i64);
        let (says_redis, role) = (host.says_redis(), self.mode_and_role(host));
        self.replies.say(style, |reply| about::hello(version, id, says_redis, role, reply));
    }

    fn client(&mut self, ask: ClientAsk<'_>, style: Style) {
        let redirect = self.redirect();
        let Self { id, name, .. } = self;
        match ask {
            ClientAsk::Caching(yes) => self.choose_caching(yes, style),
            ClientAsk::GetRedirect => self.replies.say(style, |reply| reply.integer(redirect)),
            ClientAsk::TrackingInfo => self.tell_tracking(style),
            ClientAsk::GetName if name.is_empty() => self.replies.say(style, |reply| reply.null()),
            ClientAsk::GetName => self.replies.say(style, |reply| reply.bulk(name)),
            ClientAsk::Id => self.replies.say(style, |reply| reply.integer(*id as i64)),
            ClientAsk::Library(text) => {
                self.library[0] = text.into();
                self.replies.ok(style);
            }
            ClientAsk::LibraryVersion(text) => {
                self.library[1] = text.into();
                self.replies.ok(style);
            }
            ClientAsk::Noted => self.replies.ok(style),
            ClientAsk::ReplyOff => self.silence(ReplyMode::Off, style),
            ClientAsk::ReplyOn => {
                self.reply_mode = ReplyMode::On;
                self.replies.set_silent(false);
                self.replies.ok(style);
            }
            // CLIENT REPLY OFF stays in effect until CLIENT REPLY ON.
            ClientAsk::ReplySkip if self.reply_mode == ReplyMode::Off => self.replies.ok(style),
            ClientAsk::ReplySkip => self.silence(ReplyMode::Skip, style),
            ClientAsk::SetName(new) => {
                *name = new.into();
                self.replies.ok(style);
            }
            ClientAsk::WhoAmI => {
                let user = self.login.name().to_vec();
                self.replies.say(style, |reply| reply.bulk(&user));
            }
        }
    }

    /// Sets the reply mode for CLIENT REPLY OFF or SKIP. That request itself gets no reply either.
    fn silence(&mut self, reply_mode: ReplyMode, style: Style) {
        self.reply_mode = reply_mode;
        self.replies.set_silent(true);
        self.replies.ok(style);
    }
}
