//! The state of a connection that its commands change: login, database, protocol, transaction, subscriptions and
//! tracking.

use std::sync::Arc;

use super::{
    Connection,
    listening::{Pushes, Tracking, TrackingMode},
    reply_mode::ReplyMode,
    strong_session::StrongSession,
};
use base::{
    probe::{Mutant, planted},
    proto::{Args, Dialect, Style, TOOL_NAME, resp},
    record::Db,
};
use data::{
    acl::{Denied, Login, User},
    command::{Selected, Spec},
    store::strong::StrongDb,
    tx::{Extent, Requests, Watched},
};

/// Identity, port and protocol.
impl Connection {
    /// Returns the client ID, which is unique within the node.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Returns the name that CLIENT SETNAME has set.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Sets the name of the client's library.
    pub fn set_library_name(&mut self, name: &[u8]) {
        self.library[0] = name.into();
        self.replies.pipeline.is_of_library = self.dialect == Dialect::Resp && !self.is_tool();
    }

    /// Whether the client is one of quorate's own tools, such as `quorate cli`.
    pub fn is_tool(&self) -> bool {
        *self.library[0] == *TOOL_NAME.as_bytes()
    }

    /// Returns the name and the version of the client's library.
    pub const fn library(&self) -> &[Box<[u8]>; 2] {
        &self.library
    }

    pub const fn is_readonly(&self) -> bool {
        self.readonly
    }

    pub const fn resp(&self) -> u8 {
        if self.resp3 { 3 } else { 2 }
    }

    pub const fn last(&self) -> Option<&'static Spec> {
        self.last.0
    }

    /// Returns the size of the last request, in bytes.
    pub const fn last_size(&self) -> usize {
        self.last.1
    }

    #[inline]
    pub const fn set_last(&mut self, called: &'static Spec) {
        self.last.0 = Some(called);
    }

    #[inline]
    pub const fn set_last_size(&mut self, size: usize) {
        self.last.1 = size;
    }

    /// Makes the connection accept only HTTP from now on, without requiring a login.
    pub fn serve_only_pages(&mut self) {
        (self.only_pages, self.login) = (true, Login::Nobody);
    }

    pub const fn serves_only_pages(&self) -> bool {
        self.only_pages
    }

    /// Marks this as a connection to the cluster port, for its whole lifetime.
    pub fn speak_cluster(&mut self) {
        self.replies.pipeline.speaks_cluster = true;
        self.strong.context.extent = Extent::Shard;
    }

    /// Makes the commands on whole databases, such as FOLLOW, act on this node's shard alone.
    pub fn confine_to_shard(&mut self) {
        self.strong.context.extent = Extent::Shard;
    }

    pub const fn speaks_cluster(&self) -> bool {
        self.replies.pipeline.speaks_cluster
    }

    /// Ends READONLY on the cluster port, because the client may take this node for a master. Some clients send
    /// READONLY to every node, and a master of Redis Cluster ignores it. Clients send writes only to a master.
    pub const fn stop_replica_reads(&mut self) {
        self.readonly &= !self.speaks_cluster();
    }

    /// Returns the style to reply in: RESP becomes RESP3 after HELLO 3.
    pub const fn spoken(&self, style: Style) -> Style {
        match style {
            Style::Resp if self.resp3 => Style::Resp3,
            Style::Plain | Style::Resp | Style::Resp3 => style,
        }
    }

    /// Returns the selected database and the likely key of the first request in `bytes`.
    pub fn first_key<'b>(&self, bytes: &'b [u8]) -> Option<(Db, &'b [u8])> {
        Some((
            self.db,
            resp::first_argument(bytes).filter(|_| self.speaks_resp() && self.db != Db::STRONG)?,
        ))
    }

    /// Whether the client has sent RESP, and is logged in or needs no login.
    pub fn speaks_resp(&self) -> bool {
        self.dialect == Dialect::Resp && !matches!(self.login, Login::Nobody)
    }

    /// Whether the connection is in none of the modes that need extra work for each request: CLIENT REPLY, READONLY,
    /// MULTI, subscriptions and tracking.
    #[inline]
    pub fn is_ordinary(&self) -> bool {
        self.reply_mode == ReplyMode::On
            && !self.readonly
            && !self.multi.is_open()
            && !self.has_pushes()
    }

    /// Whether the next request gets no reply.
    pub fn is_silent(&self) -> bool {
        self.reply_mode != ReplyMode::On
    }

    /// Applies CLIENT REPLY to the request that starts now.
    #[inline]
    pub fn begin_reply(&mut self) {
        self.replies.set_silent(self.is_silent());
        if self.reply_mode == ReplyMode::Skip {
            self.reply_mode = ReplyMode::On;
        }
    }

    /// Executes CLIENT REPLY, whose own reply follows the new mode. OFF stays in effect until ON.
    pub fn set_reply_mode(&mut self, mode: ReplyMode) {
        if (self.reply_mode, mode) != (ReplyMode::Off, ReplyMode::Skip) {
            self.reply_mode = mode;
        }
        self.replies.set_silent(self.is_silent());
    }

    /// Returns the connection to its initial state, with this login.
    pub fn reset(&mut self, login: Login) {
        self.set_login(login);
        self.set_reply_mode(ReplyMode::On);
        self.select(Selected::Strong(StrongDb::FIRST));
        self.discard();
        self.readonly = false;
        self.is_no_touch = false;
        self.resp3 = false;
        self.name = Box::default();
        self.pushes = None;
    }
}

/// The login.
impl Connection {
    #[must_use]
    pub const fn login(&self) -> &Login {
        &self.login
    }

    /// Sets the login. The owner calls this when the connection opens, and when users have changed.
    pub fn set_login(&mut self, login: Login) {
        // A client that is logged out has lower limits, against which its unfinished request must be checked again. Any
        // other request keeps its announced size, on which its admission depends (P2).
        if matches!(login, Login::Nobody) {
            self.need = 0;
        }
        self.login = login;
    }

    /// Runs [`User::check`], and for a SELECT also checks that the user may use the selected database.
    pub fn check<'a>(
        &self,
        user: &User,
        called: &Spec,
        args: Args<'a>,
        db: u8,
    ) -> Result<(), Denied<'a>> {
        user.check(called, args, db)?;
        let may_select = self.selected_by(called, args).is_none_or(|db| user.may_use(db));
        if may_select { Ok(()) } else { Err(Denied::Database) }
    }

    /// Returns the [number](Connection::db_number) of the database that a request selects, if it is a valid SELECT. A
    /// closed number counts too, since its SELECT may wait until it is open.
    pub fn selected_by(&self, called: &Spec, args: Args<'_>) -> Option<u8> {
        let word = args.get(1).filter(|_| called.name == "select")?;
        Some(match Selected::of(word, true).ok()? {
            Selected::Level(db) => db.number(),
            Selected::Strong(db) => db.number(),
        })
    }

    /// Checks the requests from index `first` on again, unless they were admitted under the user's current ACL rules.
    /// Returns whether all are allowed. If so, their scripts run under the current rules.
    pub fn renew_permission(&self, requests: &mut Requests, first: usize) -> bool {
        let present = self.login.limited();
        if self.is_logged_out() || requests.context.user.as_ref() == present {
            return !self.is_logged_out();
        }
        let is_allowed = present.is_none_or(|user| {
            (first..requests.len()).all(|at| data::tx::check_rules(requests, at, user).is_ok())
        });
        if is_allowed {
            requests.context.user = present.cloned();
        }
        is_allowed
    }

    /// Whether the client has not logged in, or its user has been deleted.
    pub const fn is_logged_out(&self) -> bool {
        matches!(self.login, Login::Nobody)
    }

    /// Whether the current user may run a command that names no keys, such as MONITOR.
    pub fn may_run(&self, name: &str) -> bool {
        let allows = |user: &Arc<User>| {
            Spec::named(name.as_bytes())
                .is_some_and(|called| user.check(called, Args::NONE, self.db_number()).is_ok())
        };
        !self.is_logged_out() && self.login.limited().is_none_or(allows)
    }

    /// Returns the user if its permissions are restricted, so that there may be keys whose names it must not see.
    pub fn limited_user(&self) -> Option<Arc<User>> {
        self.login.limited().cloned()
    }
}

/// Returns the number with which SELECT chooses a level, or the database if that level is the strong one.
pub fn select_number((level, db): (Db, StrongDb)) -> u16 {
    if level == Db::STRONG { db.number().into() } else { level.select_number() }
}

/// The database and the transaction.
impl Connection {
    pub const fn db(&self) -> Db {
        self.db
    }

    /// Returns the consistency level, and the strong database that applies if that level is the strong one.
    pub const fn selected(&self) -> (Db, StrongDb) {
        (self.db, self.strong.context.db)
    }

    pub const fn select(&mut self, selected: Selected) {
        match selected {
            Selected::Level(db) => self.db = db,
            Selected::Strong(db) => {
                self.db = Db::STRONG;
                self.select_strong(db);
            }
        }
    }

    /// Sets whether the numbers 1 and 2 are open. Returns true if that has changed, and the client has selected one.
    pub fn set_all_strong(&mut self, all_are_strong: bool) -> bool {
        let before = std::mem::replace(&mut self.strong.context.all_are_strong, all_are_strong);
        let current = (self.db == Db::STRONG).then_some(self.strong.context.db);
        let mut selected = current.into_iter().chain(self.strong.selects);
        before != all_are_strong && selected.any(Selected::can_be_closed)
    }

    /// Returns the number of the selected database in ACL rules, where 1 and 2 also cover the levels.
    pub fn db_number(&self) -> u8 {
        if self.db == Db::STRONG { self.strong.context.db.number() } else { self.db.number() }
    }

    /// Switches to this strong database, as after a SELECT in a transaction.
    pub const fn select_strong(&mut self, db: StrongDb) {
        self.strong.context.db = db;
    }

    /// Stores the result of a WATCH, which is `None` if it failed.
    pub fn watch_strong(&mut self, watched: Option<Vec<Watched>>) {
        match watched {
            Some(more) => self.strong.watch(more),
            None => self.multi.on_refused(),
        }
    }

    /// Returns the number of requests queued since MULTI (`None` outside a transaction), and the memory that they take.
    pub fn queued(&self) -> (Option<usize>, usize) {
        (self.multi.queued(), self.multi.memory())
    }

    /// Whether these keys can be watched. `size_max` is the limit on the size of a transaction.
    pub fn can_watch(&self, keys: Args<'_>, size_max: usize) -> bool {
        self.db == Db::STRONG
            && !self.multi.is_open()
            && StrongSession::size_of(keys.iter()) <= self.transaction_room(size_max)
    }

    /// Adds a request to the transaction. Returns false if that would exceed `size_max` bytes.
    pub fn queue(&mut self, args: Args<'_>, size_max: usize) -> bool {
        self.multi.queue(args, self.transaction_room(size_max))
    }

    /// Drops the transaction and the watched keys.
    pub fn discard(&mut self) {
        self.multi.clear();
        self.strong.take();
    }

    /// Returns how many more bytes of queued requests or watched keys the transaction may have.
    pub(super) const fn transaction_room(&self, size_max: usize) -> usize {
        size_max.saturating_sub(self.multi.size() + self.strong.memory())
    }
}

/// Subscriptions and CLIENT TRACKING.
impl Connection {
    /// Returns the Pub/Sub and tracking state, or `None` if the client has never used either.
    pub fn pushes(&self) -> Option<&Pushes> {
        self.pushes.as_deref()
    }

    pub fn change_pushes(&mut self, change: impl FnOnce(&mut Pushes)) {
        change(self.pushes.get_or_insert_default());
    }

    pub fn tracking(&self) -> Option<&Tracking> {
        self.pushes()?.tracking.as_ref()
    }

    /// Whether the connection has sent PSYNC or SYNC.
    pub fn is_replica(&self) -> bool {
        self.pushes().is_some_and(|pushes| pushes.is_replica)
    }

    /// Reserves the output for the replication stream. No reply and no invalidation is sent from now on.
    pub fn become_replica(&mut self) {
        self.on_pause();
        self.set_reply_mode(ReplyMode::Off);
        self.resp3 = false;
        self.change_pushes(|pushes| pushes.is_replica = true);
    }

    pub fn is_subscribed(&self) -> bool {
        self.pushes().is_some_and(Pushes::is_subscribed)
    }

    #[inline]
    pub fn has_pushes(&self) -> bool {
        self.pushes().is_some_and(Pushes::is_on)
    }

    pub fn is_subscribing(&self) -> bool {
        self.pushes().is_some_and(|pushes| pushes.is_subscribing)
    }

    /// Whether a change of subscriptions has yet to be confirmed. The reply to UNSUBSCRIBE tells a client that it has
    /// received all earlier messages. So messages are delivered until then, even if the connection is being closed.
    pub(super) fn owes_confirmation(&self) -> bool {
        self.is_subscribing() && self.has_open() && !planted(Mutant::ConfirmsOverGap)
    }

    #[inline]
    pub(crate) fn push_style(&self) -> Style {
        let is_plain = self.pushes().is_some_and(|pushes| pushes.is_plain);
        if is_plain { Style::Plain } else { self.spoken(Style::Resp) }
    }

    /// Returns the reply to CLIENT GETREDIR.
    pub fn redirect(&self) -> i64 {
        self.tracking().map_or(-1, |tracking| tracking.redirect.unwrap_or(0) as i64)
    }

    /// Whether the client may cache what its next request reads.
    #[inline]
    pub fn is_tracked(&self) -> bool {
        self.tracking().is_some_and(|tracking| match tracking.mode {
            TrackingMode::Broadcast => false,
            TrackingMode::OptIn => tracking.is_chosen,
            TrackingMode::OptOut => !tracking.is_chosen,
            TrackingMode::Reads => true,
        })
    }

    pub fn tracking_mut(&mut self) -> Option<&mut Tracking> {
        self.pushes.as_mut()?.tracking.as_mut()
    }

    /// Ends the effect of CLIENT CACHING, which lasts for one request or one transaction.
    pub fn end_caching_choice(&mut self) {
        if !self.multi.is_open()
            && let Some(tracking) = self.tracking_mut()
        {
            tracking.is_chosen = false;
        }
    }

    /// Whether a command must wait until the earlier changes of subscriptions are confirmed.
    pub fn must_await_subscriptions(&mut self, called: &Spec) -> bool {
        let has_open = self.has_open();
        self.change_pushes(|pushes| pushes.is_subscribing &= has_open);
        self.is_subscribing() && !called.changes_subscriptions() && called.name != "ping"
    }
}
