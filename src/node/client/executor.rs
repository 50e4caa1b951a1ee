//! Runs the requests of one client in one turn. Operations on keys are in [`super::operations`].

use std::{fmt::Display, sync::Arc};

use crate::{
    LinkId, Proof,
    admin::{
        info,
        load::Asked,
        observer::Observer,
        slow_log::{self, Asker},
        stats::Stats,
        view::{Census, View},
    },
    capacity::{Capacity, shortage_for_all},
    client::{
        accounts::{Accounts, GUESS_PAUSE},
        background::{Job, Kind},
        entrance::NO_USERS,
        fan_out::FanOuts,
        inquiry::{About, Errand, Inquiry},
        listeners::{self, Listeners},
        local,
        scripts::Scripts,
        sleep::Delayed,
        state::{ClientInfo, Wrote},
        wait::Wanted,
    },
    cluster::ClusterPort,
    conn::{
        Connection, Done, Host, Note, Request, Role, Run, Submission, Ticket, Transaction, Wait,
    },
    ctx::Ctx,
    directory::Directory,
    links::Links,
    numbering::Numbering,
    peers::{Peers, Service, formation::Formation},
    quorum::Quorum,
    recovery::Recovery,
    replica::{
        Replica,
        checkpoint::Checkpoint,
        keyspace::{KeySearch, RandomSearch, Scan},
        records,
        removal::Removal,
    },
    reply_to::ReplyTo,
    setup::Setup,
    shards::levels::Levels,
    strong::Engine,
};
use base::{
    buffer::Shared,
    members::Members,
    proto::{Args, Stored, Style, http::Get, reply::ReplyWriter},
    record::Db,
    rng::Rng,
    time::Now,
};
use data::{
    acl::{Denial, Login, LoginError, User},
    command::{
        Ask, Command, Spec, Subscribe,
        op::{Answer, Op},
    },
    store::{Key, strong::StrongDb},
};

pub(super) const NO_ROOM_TO_SAVE: &str =
    "ERR the disk has no room for a checkpoint; free some space";

/// The parts of the node that requests need.
pub(crate) struct Executor<'a> {
    pub(crate) now: Now,
    pub(crate) link: LinkId,
    pub(crate) recovery: &'a Recovery,
    pub(crate) strong: &'a mut Engine,
    pub(crate) quorum: &'a mut Quorum,
    /// Routes the operations of databases 1 and 2 between shards. `None` unless there are several shards.
    pub(crate) levels: Option<&'a mut Levels>,
    pub(crate) fan_outs: &'a mut FanOuts,
    pub(crate) listeners: &'a mut Listeners,
    pub(crate) scripts: &'a mut Scripts,
    pub(crate) rng: &'a mut Rng,
    pub(crate) replica: &'a mut Replica,
    pub(crate) peers: &'a mut Peers,
    pub(crate) members: &'a Members,
    pub(crate) stats: &'a mut Stats,
    pub(crate) observer: &'a mut Observer,
    pub(crate) capacity: &'a mut Capacity,
    pub(crate) accounts: &'a mut Accounts,
    pub(crate) proof: Option<&'a Proof>,
    pub(crate) setup: &'a Setup,
    pub(crate) links: &'a Links,
    pub(crate) directory: &'a Directory,
    pub(crate) cluster_port: Option<&'a ClusterPort>,
    pub(crate) client_info: ClientInfo,
    pub(crate) clients: Census,
    pub(crate) checkpoint: &'a mut Checkpoint,
    pub(crate) removal: &'a Removal,
    pub(crate) formation: &'a Formation,
    pub(crate) numbering: &'a mut Numbering,
    pub(crate) inquiries: &'a mut Vec<Inquiry>,
    /// The databases that the connection has ever written to.
    pub(crate) wrote: &'a mut Wrote,
    /// The connection's operations that have no answer yet.
    pub(crate) asked: &'a mut Asked,
    /// The database under which the latency of the last request is recorded, if its reply has to wait. `note` takes it.
    pub(crate) timed: Option<Db>,
}

/// The context of a request.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) db: Db,
    pub(super) strong_db: StrongDb,
    pub(super) ticket: Ticket,
    /// Whether the client has sent READONLY, so that this node's replica may answer its reads.
    pub(super) readonly: bool,
    pub(super) speaks_cluster: bool,
}

impl Host for Executor<'_> {
    /// Runs or starts a request. Returns what its reply must wait for.
    #[inline]
    fn execute(&mut self, request: Request<'_>) -> Done {
        let Request {
            db,
            strong_db,
            command,
            hashed,
            mut reply,
            ticket,
            readonly,
            speaks_cluster,
            user,
            transaction,
        } = request;
        let place = Place { db, strong_db, ticket, readonly, speaks_cluster };
        let reply = &mut reply;
        match command {
            Command::Op { op } => self.op(place, self.key(hashed, op), op, reply),
            other => self
                .among_shards(place, other, user.as_ref(), reply)
                .unwrap_or_else(|| self.dispatch(place, other, (user, transaction), reply)),
        }
    }

    #[inline(always)]
    fn is_direct(&self, db: Db) -> bool {
        let is_observed = self.observer.feed.is_on() || self.observer.settings.slower_than_us == 0;
        !is_observed && !self.accounts.admission.refuses() && self.needs_nobody(db)
    }

    #[inline(always)]
    fn execute_direct(
        &mut self,
        db: Db,
        hashed: Option<&Key<'_>>,
        op: &Op<'_>,
        reply: (&mut ReplyWriter<'_>, &mut Option<Shared>),
    ) -> Option<Wait> {
        self.direct_op(db, self.key(hashed, op), op, reply).map(Wait::Durable)
    }

    #[inline]
    fn end_run(&mut self, db: Db, run: &Run<'_>) {
        self.stats.load.on_begun(db, run.times);
        if run.wait.is_some() {
            self.timed = Some(db);
        } else {
            self.stats.load.on_instant(self.now.mono, db, run.times);
            self.observer.count_many(run.called, run.failed, run.times);
        }
    }

    fn prefetch<'k>(
        &self,
        db: Db,
        keys: impl Iterator<Item = &'k [u8]>,
        hashed: impl FnMut(Key<'k>),
    ) {
        self.replica.store.prefetch(keys.map(|key| (db, key)), hashed);
    }

    #[inline(always)]
    fn submit(&mut self, request: Submission<'_>) -> Result<(), String> {
        self.submit_strong(request)
    }

    fn announce(&mut self, requests: &Stored, ticket: Ticket) -> bool {
        let until = listeners::deadline(self.now, self.strong, &self.setup.timing);
        self.listeners.announce(((self.link, ticket), until), requests, self.strong)
    }

    fn end_transaction(&mut self) -> Vec<u8> {
        self.listeners.end_transaction(self.link, self.strong)
    }

    fn says_redis(&self) -> bool {
        self.observer.settings.says_redis
    }

    fn role(&self) -> Role {
        self.role_at_port()
    }

    fn is_cluster_replica(&self) -> bool {
        self.cluster_port.is_some_and(ClusterPort::is_replica)
    }

    fn refusal_of_hello(&self) -> Option<&'static str> {
        self.cluster_port?.refusal()
    }

    fn subscribe(
        &mut self,
        wish: Subscribe<'_>,
        ticket: Ticket,
        counts: &mut [usize; 3],
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let until = listeners::deadline(self.now, self.strong, &self.setup.timing);
        let done = self.listeners.subscribe(((self.link, ticket), until), wish, self.strong, reply);
        *counts = self.listeners.subscribers.counts_of(self.link);
        done
    }

    fn track(&mut self, key: &[u8]) {
        self.listeners.trackers.track(self.link, key, Some(self.strong.moment(self.link)));
    }

    fn stop_pushes(&mut self) {
        self.listeners.forget(self.link, self.strong);
    }

    fn refusal(&self) -> Option<String> {
        self.accounts.admission.refuses().then(|| NO_USERS.to_owned())
    }

    fn before_login(&self) -> Login {
        self.accounts.first_login(self.proof)
    }

    fn log_in(&mut self, user: Option<&[u8]>, password: &[u8]) -> Result<Login, LoginError> {
        let login = match self.proof {
            Some(Proof::User(holder)) => {
                self.accounts.users.log_in_from(holder.as_bytes(), user, password)
            }
            Some(Proof::Member) | None => self.accounts.users.log_in(user, password),
        }?;
        self.client_info.login = self.accounts.login_facts(self.now, Some(password));
        Ok(login)
    }

    fn renewed(&self, login: &Login) -> Option<Login> {
        self.accounts.users.renewed(login)
    }

    fn refuse_login(&mut self, get: Option<Get>, ticket: Ticket, _: &mut ReplyWriter<'_>) -> Done {
        self.inquire_alone(ticket, Errand::Sleep(GUESS_PAUSE, Delayed::WrongPassword(get)))
    }

    fn page(&mut self, get: Get, ticket: Ticket, _: &mut ReplyWriter<'_>) -> Done {
        self.inquire(ticket, About::Page(get))
    }

    #[inline]
    fn admit(&mut self, called: &'static Spec, args: Args<'_>) -> Result<(), &'static str> {
        if self.peers.service != Service::Full {
            self.peers.service.admit(called)?;
        }
        self.capacity.admit((&self.replica.store, &self.observer.settings), called, args)
    }

    fn shortage_for(&self, requests: &Stored) -> Option<&'static str> {
        shortage_for_all(&self.replica.store, &self.observer.settings, requests)
    }

    fn defers_script(&mut self) -> bool {
        self.scripts.defer(self.link, self.strong.lua.is_busy())
    }

    fn deny(&mut self, client: &Connection, denial: Denial) {
        self.note_denial(client, denial);
    }

    #[inline]
    fn begin(&mut self, called: &'static Spec, args: Args<'_>, db: u8) {
        if self.observer.feed.is_on() {
            self.show_monitors(called, args, db);
        }
    }

    fn is_watched(&self) -> bool {
        self.observer.feed.is_on()
    }

    #[inline]
    fn end(&mut self, called: &'static Spec, args: Args<'_>, failed: Option<&'static str>) {
        self.observer.count(called, failed);
        if self.observer.settings.slower_than_us == 0 {
            self.log_as_slow(called, args);
        }
    }

    #[inline]
    fn note(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        times: u32,
        alike: Option<&mut Note>,
        words: &mut Vec<u8>,
    ) -> Option<Note> {
        let (settings, since, timed) = (&self.observer.settings, self.now.mono, self.timed.take());
        if let Some(note) = alike
            && (note.called.number, note.since, note.timed) == (called.number, since, timed)
            && settings.slower_than_us != 0
        {
            note.times += times;
            return None;
        }
        if slow_log::is_on(settings) {
            slow_log::pack(called, args, words);
        }
        Some(Note::new(called, times, since, timed))
    }

    fn refuse(&mut self, called: Option<&'static Spec>, code: Option<&'static str>) {
        self.observer.refuse(called, code);
    }

    fn on_level_refusal(&mut self) {
        self.numbering.on_refusal(self.now.mono);
    }
}

impl Executor<'_> {
    /// Returns the hashed key of an operation. `hashed` is the key that prefetching has guessed, and is used only if
    /// the guess was right.
    #[inline(always)]
    fn key<'k>(&self, hashed: Option<&Key<'k>>, op: &Op<'k>) -> Key<'k> {
        let hashed = hashed.filter(|key| std::ptr::eq(key.bytes, op.key));
        hashed.copied().unwrap_or_else(|| self.replica.store.key(op.key))
    }

    /// Runs any command other than a single-key operation. Not inlined, so that those operations don't pay for its
    /// large stack frame.
    #[inline(never)]
    fn dispatch(
        &mut self,
        place: Place,
        command: &Command<'_>,
        (user, transaction): (Option<Arc<User>>, Option<&Transaction>),
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let Place { db, ticket, .. } = place;
        let viewer = user.clone().filter(|user| !user.sees_all(db.number()));
        match *command {
            Command::Ask(Ask::Cluster(args)) => self.cluster(place, args, user.as_deref(), reply),
            Command::Ask(Ask::ShardsCrossSlot { json }) => {
                let sees_all = |user: &User| StrongDb::all().all(|db| user.sees_all(db.number()));
                let shows_keys = user.as_deref().is_none_or(sees_all);
                self.inquire_alone(ticket, About::CrossSlot { json, shows_keys })
            }
            Command::Ask(ask) => self.ask(place, ask, reply),
            Command::DbSize => {
                reply.integer(self.replica.store.live(db) as i64);
                Done::Now(self.all_durable())
            }
            Command::Del { keys } => self.ops(place, Kind::Delete, keys, reply),
            Command::Eval(_) => fail(self.needs_strong("EVAL"), reply),
            Command::Exec => self.exec(place, transaction, reply),
            Command::Exists { keys } => self.ops(place, Kind::Exists, keys, reply),

            Command::FlushDb => self.flush(db, ticket, reply),
            Command::Info { sections } => self.info(sections, reply),
            Command::Keys { pattern } => {
                let search = KeySearch::new(db, pattern, reply.style()).only_for(viewer);
                self.inquire_alone(ticket, Errand::Job(Job::Keys(search)))
            }
            Command::LastSave => {
                reply.integer((self.checkpoint.completed_at_ms() / 1000) as i64);
                Done::Now(None)
            }
            Command::Lcs { keys, ask } => self.lcs(place, keys, ask, reply),
            Command::MGet { keys } => self.ops(place, Kind::Get, keys, reply),
            Command::MSet { pairs } => self.ops(place, Kind::Set, pairs, reply),
            Command::NeedsStrong { name } => fail(self.needs_strong(name), reply),
            Command::RandomKey => {
                let search = RandomSearch::new(&self.replica.store, db, self.rng).only_for(viewer);
                self.inquire_alone(ticket, Errand::Job(Job::Random(Box::new(search))))
            }
            Command::Records { at } => self.records(db, at, reply),
            Command::Replicas { key } => self
                .inquire(ticket, Errand::Replicas { db: (db, place.strong_db), key: key.into() }),
            Command::Save { background } => Done::Now(self.save(background, reply)),
            Command::Scan { cursor, pattern, count, nothing } => {
                let scan = Scan { cursor, pattern, count, nothing, user: viewer.as_deref() };
                scan.run(&self.replica.store, db, self.now.wall_ms, reply);
                Done::Now(self.all_durable())
            }
            Command::Script(ask) => self.script(ticket, ask, reply),
            Command::Status => self.inquire(ticket, About::Status),
            Command::StatusJson => self.inquire(ticket, About::StatusJson),
            Command::Time => {
                self.time().write(reply);
                Done::Now(None)
            }
            Command::Wait { replicas, timeout } => {
                let wanted = Wanted { wrote: *self.wrote, local: None, replicas, timeout };
                self.inquire(ticket, Errand::Wait(wanted))
            }
            Command::Watch { .. } => fail(self.needs_strong("WATCH"), reply),
            other => unreachable!("the connection or the engine answers {other:?}"),
        }
    }

    #[cold]
    fn show_monitors(&mut self, called: &'static Spec, args: Args<'_>, db: u8) {
        if called.name == "reset" {
            self.observer.feed.forget(self.link);
        }
        let address = self.client_info.addresses.from.to_string();
        self.observer.feed.note(self.now, (db, &address), called, args);
    }

    /// Adds a request to the slow log. The request took no time by the node's clock, but a threshold of 0 logs every
    /// request.
    #[cold]
    fn log_as_slow(&mut self, called: &'static Spec, args: Args<'_>) {
        let (settings, mut words) = (self.observer.settings, Vec::new());
        slow_log::pack(called, args, &mut words);
        let asker = || Asker { address: self.client_info.addresses.from, name: Box::default() };
        self.observer.slow_log.note(self.now, 0, &settings, &words, asker);
    }

    /// RECORDS: returns a part of this node's replica for a backup.
    fn records(&self, db: Db, at: [u64; 3], reply: &mut ReplyWriter<'_>) -> Done {
        if reply.style() == Style::Plain {
            return fail(records::NO_TEXT, reply);
        }
        if !self.recovery.votes() {
            // The replica of a node that does not vote may lack acknowledged writes.
            let refusal = self.recovery.refusal(self.peers, "this node does not vote");
            refusal.reply(true).write(reply);
            return Done::Now(None);
        }
        records::write((&self.replica.store, self.replica.horizon_told(db)), db, at, reply);
        Done::Now(self.all_durable())
    }

    /// Returns the answer to TIME.
    pub(super) fn time(&self) -> Answer<'static> {
        Answer::time(self.peers.clock.shown_ms(self.now.mono))
    }

    /// Passes a request on to the node as a whole, which answers it in the same turn or later.
    pub(super) fn inquire(&mut self, ticket: Ticket, about: impl Into<About>) -> Done {
        self.inquiries.push(Inquiry { link: self.link, ticket, about: about.into() });
        Done::Later(0)
    }

    /// Like `inquire`, but the connection runs no further request until it has the answer.
    pub(super) fn inquire_alone(&mut self, ticket: Ticket, about: impl Into<About>) -> Done {
        self.inquire(ticket, about);
        Done::Alone(0)
    }

    pub(super) fn flush(&mut self, db: Db, ticket: Ticket, reply: &mut ReplyWriter<'_>) -> Done {
        self.wrote.note(db);
        if db == Db::QUORUM {
            let Self { now, replica, peers, rng, .. } = self;
            let mut ctx = Ctx { now: *now, replica, peers, rng };
            self.quorum.flush(&mut ctx, ReplyTo::Client { link: self.link, ticket });
            return Done::Alone(0);
        }
        if let Some(refusal) = self.change_refusal() {
            refusal.write(reply);
            return Done::Now(None);
        }
        local::flush(self.now, (self.replica, self.peers), db);
        reply.ok();
        Done::Now(self.all_durable())
    }

    pub(super) fn info(&self, sections: Args<'_>, reply: &mut ReplyWriter<'_>) -> Done {
        let (strong, quorum) = (self.strong.load(), self.quorum.load());
        let view = View {
            now: self.now,
            members: self.members,
            replica: self.replica,
            peers: self.peers,
            recovery: self.recovery,
            strong: self.strong,
            formation: self.formation,
            stats: self.stats,
            observer: self.observer,
            capacity: self.capacity,
            checkpoint: self.checkpoint,
            removal: self.removal,
            clients: self.clients,
            listeners: self.listeners,
            setup: self.setup,
            links: self.links,
            admission: &self.accounts.admission,
            numbering: self.numbering,
            scripts: self.scripts.len(),
            role: self.role_at_port(),
            speaks_cluster: self.is_at_cluster_port(),
            shards: None,
            in_progress: (strong.0 + quorum.0, strong.1 + quorum.1),
        };
        reply.lines(&info::render(&view, sections));
        Done::Now(None)
    }

    pub(super) fn save(&mut self, background: bool, reply: &mut ReplyWriter<'_>) -> Option<Wait> {
        if !self.checkpoint.is_idle() {
            reply.error("ERR Background save already in progress");
            return None;
        }
        if self.checkpoint.has_no_room {
            reply.error(NO_ROOM_TO_SAVE);
            return None;
        }
        self.checkpoint.want();
        if background {
            reply.simple("Background saving started");
            return None;
        }
        reply.ok();
        Some(Wait::Saved(self.checkpoint.completed() + 1))
    }

    /// Counts the refusal of a command that is not available in databases 1 and 2, and returns its error.
    pub(super) fn needs_strong(&mut self, name: &str) -> String {
        self.on_level_refusal();
        format!(
            "ERR {name} reads before it writes and needs the strong database (SELECT 0); use 0 or 3 to 15, \
             or run quorate strong-databases all"
        )
    }

    /// Returns what a reply must wait for if it may show any recent write.
    pub(super) fn all_durable(&self) -> Option<Wait> {
        self.replica.group_commit.wait_for_all().map(Wait::Durable)
    }
}

/// Replies with an error at once.
pub(super) fn fail(error: impl Display, reply: &mut ReplyWriter<'_>) -> Done {
    reply.error(error);
    Done::Now(None)
}
