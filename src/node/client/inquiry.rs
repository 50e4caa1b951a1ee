//! Requests about the node, the cluster or other connections. They are noted while the requests of one
//! connection are carried out, and answered right after that, when the whole node is accessible.

use crate::{
    LinkId, Node,
    admin::monitor::MONITORS_MAX,
    client::{accounts::GUESS_PAUSE, background::Job, sleep::Delayed, state::Wrote, wait::Wanted},
    conn::Ticket,
};
use base::{
    members::Change,
    proto::{Style, http::Get},
    record::Db,
    time::{Millis, Now},
};
use data::command::{Kill, op::Answer};
use data::store::strong::StrongDb;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Inquiry {
    pub(crate) link: LinkId,
    pub(crate) ticket: Ticket,
    pub(crate) about: About,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum About {
    /// A request that takes several turns.
    Job(Job),
    Replicas {
        db: (Db, StrongDb),
        key: Box<[u8]>,
    },
    ClientInfo,
    ClientKill(Kill<Box<[u8]>>),
    /// Of the connections with these IDs, or of all.
    ClientList(Option<Vec<u64>>),
    ConfigRewrite,
    Members {
        json: bool,
    },
    MembersChange(Change),
    MemoryDoctor,
    MemoryStats,
    /// MONITOR, in the style of the connection.
    Monitor(Style),
    Page(Get),
    /// The answer to a change of scripts, for when the members in reach have it.
    Replicated(Answer<'static>),
    Shutdown,
    /// DEBUG SLEEP.
    Sleep(Millis),
    Status,
    StatusJson,
    Wait {
        wrote: Wrote,
        replicas: u64,
        timeout: Option<Millis>,
    },
    WaitAof {
        wrote: Wrote,
        local: bool,
        replicas: u64,
        timeout: Option<Millis>,
    },
    /// AUTH has failed, or the login for a page.
    WrongPassword(Option<Get>),
}

impl Node {
    /// Answers all noted requests, or begins to.
    pub(crate) fn inquire(&mut self, now: Now) {
        for Inquiry { link, ticket, about } in std::mem::take(&mut self.clients.inquiries) {
            let place = (link, ticket);
            match about {
                About::ClientInfo => self.tell_clients(now, place, |at, _| at == link),
                About::ClientKill(kill) => self.kill_clients(now, place, &kill),
                About::ClientList(None) => self.tell_clients(now, place, |_, _| true),
                About::ClientList(Some(ids)) => {
                    self.tell_clients(now, place, |_, client| ids.contains(&client.id()));
                }
                About::Job(job) => self.clients.background.begin(place, job),
                About::Members { json } => {
                    let text =
                        if json { self.list_members_json(now) } else { self.list_members(now) };
                    self.reply(link, ticket, |writer| writer.lines(&text));
                }
                About::MembersChange(change) => self.begin_change(now, place, change),
                About::MemoryDoctor => self.judge_memory(place),
                About::MemoryStats => self.tell_memory(place),
                About::Monitor(style) => {
                    if self.admin.observer.feed.add(link, style) {
                        self.reply(link, ticket, |writer| writer.ok());
                    } else {
                        self.reply(link, ticket, |writer| {
                            writer.error(format_args!(
                                "ERR {MONITORS_MAX} connections already run MONITOR, the limit; close one first"
                            ));
                        });
                    }
                }
                About::Shutdown => {
                    // As in Redis, the connection is closed without a reply.
                    self.reply(link, ticket, |_| {});
                    self.shut_client(link);
                    self.stopping.stops = true;
                }
                About::Sleep(span) => {
                    self.clients.sleeps.begin(now.mono + span, place, Delayed::Ok)
                }
                About::WrongPassword(get) => {
                    self.clients.sleeps.begin(
                        now.mono + GUESS_PAUSE,
                        place,
                        Delayed::WrongPassword(get),
                    );
                }
                About::Replicas { db, key } => self.begin_locate(now, (link, ticket), db, &key),
                About::Replicated(answer) => self.answer_when_replicated(now, place, answer),
                About::Status => {
                    let text = self.status(now);
                    self.reply(link, ticket, |writer| writer.lines(&text));
                }
                About::StatusJson => {
                    let text = self.status_json(now);
                    self.reply(link, ticket, |writer| writer.lines(&text));
                }
                About::Page(get) => self.serve_page(now, place, get),
                About::ConfigRewrite => self.admin.observer.rewrites.push(place),
                About::Wait { wrote, replicas, timeout } => {
                    let wanted = Wanted { local: None, replicas };
                    self.begin_wait(now, place, wrote, (wanted, timeout));
                }
                About::WaitAof { wrote, local, replicas, timeout } => {
                    self.begin_wait_aof(now, place, wrote, (local, replicas, timeout));
                }
            }
        }
    }

    /// A connection is closed.
    pub(crate) fn forget_inquiries(&mut self, link: LinkId) {
        self.clients.strangers.for_pages.retain(|open| *open != link);
        self.clients.waits.forget(link);
        self.strong.forget(link, &mut self.replica.store.strong);
        self.clients.scripts.forget(link);
        self.clients.locates.forget(link);
        self.clients.background.forget(link);
        self.clients.sleeps.forget(link);
        self.admin.observer.feed.forget(link);
    }
}
