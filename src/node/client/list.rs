//! The client list: CLIENT LIST, CLIENT INFO and CLIENT KILL.

use std::{fmt::Write as _, net::SocketAddr};

use crate::{
    LinkId, Node,
    client::state::Client,
    client::state::{Addresses, ClientInfo},
    conn::{Connection, Ticket},
};
use base::time::{Instant, Now};
use data::command::Kill;

/// Clients that connected while the node recovered, and were answered by its driver.
#[derive(Debug, Default)]
pub struct Connected {
    /// Open links. The connection is `None` if nothing was read from it yet.
    pub links: Vec<(LinkId, Addresses, Option<Box<Connection>>)>,
    /// The number of connections so far, which is the ID of the last one.
    pub count: u64,
}

impl Node {
    /// Takes over the clients that connected while the node recovered.
    pub fn handle_connected(&mut self, now: Now, connected: Connected) {
        self.admin.stats.connections = connected.count;
        for (link, addresses, connection) in connected.links {
            self.open_client(now, link, addresses);
            let Some(mut met) = connection else { continue };
            let Some(Client { connection, fresh, .. }) = self.clients.table.get_mut(link) else {
                continue;
            };
            if connection.may_stall() {
                // It was refused because there are too many.
                continue;
            }
            self.clients.buffered = self.clients.buffered + met.buffered() - connection.buffered();
            met.set_login(connection.login().clone());
            met.set_all_strong(self.strong.all_are_strong);
            (*connection, *fresh) = (*met, false);
            self.clients.table.mark_dirty(link);
            self.watch(now, link);
        }
    }

    /// CLIENT LIST, CLIENT INFO: a line for each wanted connection.
    pub(crate) fn tell_clients(
        &mut self,
        now: Now,
        (link, ticket): (LinkId, Ticket),
        wanted: impl Fn(LinkId, &Connection) -> bool,
    ) {
        let mut text = String::new();
        for (at, Client { connection, client_info, fresh, .. }) in self.clients.table.iter() {
            // A connection that has sent nothing yet may be that of a member.
            if *fresh || !wanted(at, connection) {
                continue;
            }
            let monitor = self.admin.observer.feed.is_monitor(at);
            line(&mut text, now, (at, at == link, monitor), connection, client_info);
        }
        self.reply(link, ticket, |writer| writer.lines(&text));
    }

    /// CLIENT KILL.
    pub(crate) fn kill_clients(
        &mut self,
        now: Now,
        (link, ticket): (LinkId, Ticket),
        kill: &Kill<Box<[u8]>>,
    ) {
        if let Some(user) =
            kill.user.as_ref().filter(|user| self.clients.accounts.users.get(user).is_none())
        {
            let user = String::from_utf8_lossy(user).into_owned();
            return self.reply(link, ticket, |writer| {
                writer.error(format_args!("ERR No such user '{user}'"));
            });
        }
        let is = |address: SocketAddr, wanted: &Option<Box<[u8]>>| {
            wanted.as_ref().is_none_or(|wanted| **wanted == *address.to_string().as_bytes())
        };
        let mut found = Vec::new();
        for (at, Client { connection, client_info, .. }) in
            self.clients.table.iter().filter(|(_, client)| !client.fresh)
        {
            let old = kill.age.is_none_or(|age| client_info.since + age <= now.mono);
            let named = kill.user.as_ref().is_none_or(|user| **user == *connection.login().name());
            let numbered = kill.id.is_none_or(|id| id == connection.id());
            let addressed = is(client_info.addresses.from, &kill.from)
                && is(client_info.addresses.to, &kill.to);
            let spared = at == link && !kill.include_self;
            if old && named && numbered && addressed && !spared && !kill.none {
                found.push(at);
            }
        }
        match found.len() {
            0 if kill.one => {
                self.reply(link, ticket, |writer| writer.error("ERR No such client"));
            }
            _ if kill.one => self.reply(link, ticket, |writer| writer.ok()),
            count => self.reply(link, ticket, |writer| writer.integer(count as i64)),
        }
        for at in found {
            if at == link {
                // It gets its reply first.
                self.shut_client(at);
            } else {
                self.close_client(at);
            }
        }
    }

    /// Accepts no more requests of a client, and closes it when it has all replies.
    pub(crate) fn shut_client(&mut self, link: LinkId) {
        if let Some(Client { connection, .. }) = self.clients.table.get_mut(link) {
            let before = connection.buffered();
            connection.shut();
            self.clients.buffered = self.clients.buffered + connection.buffered() - before;
            self.clients.table.mark_dirty(link);
        }
    }
}

/// A line with the fields in the order of Redis 7.2, which some clients rely on. `asks` is true for the
/// connection that asks.
pub(crate) fn line(
    text: &mut String,
    now: Now,
    (link, asks, monitor): (LinkId, bool, bool),
    connection: &Connection,
    client_info: &ClientInfo,
) {
    let ClientInfo { addresses: Addresses { from, to }, since, heard, .. } = client_info;
    let seconds = |since: Instant| now.mono.since(since).0 / 1000;
    let (age, idle) = (seconds(*since), seconds(*heard));
    let name = String::from_utf8_lossy(connection.name());
    let [library, version] = connection.library().each_ref().map(|t| String::from_utf8_lossy(t));
    let (db, resp) = (connection.db_number(), connection.resp());
    let (queued, queue) = connection.queued();
    let user = match connection.login().name() {
        b"" => "(none)".into(),
        name => String::from_utf8_lossy(name),
    };
    let flags = match (monitor, queued) {
        (true, _) => "O",
        (false, Some(_)) => "x",
        (false, None) => "N",
    };
    let queued = queued.map_or(-1, |count| count as i64);
    // As in Redis, the request in progress counts as unread.
    let asked = if asks { connection.last_size() } else { 0 };
    let (unparsed, spare) = (connection.unparsed() + asked, connection.unparsed_room());
    let unwritten = connection.unwritten();
    let (replies, memory) = (connection.reply_memory(), connection.buffered());
    let last = connection.last().map_or("NULL", |called| called.name);
    let (id, socket) = (connection.id(), link.0);
    // Writing to a string can't fail.
    let _ = writeln!(
        text,
        "id={id} addr={from} laddr={to} fd={socket} name={name} age={age} idle={idle} flags={flags} \
         db={db} sub=0 psub=0 ssub=0 multi={queued} qbuf={unparsed} qbuf-free={spare} \
         argv-mem={asked} multi-mem={queue} rbs={replies} rbp={unwritten} obl={unwritten} oll=0 omem=0 \
         tot-mem={memory} events=r cmd={last} user={user} redir=-1 resp={resp} lib-name={library} \
         lib-ver={version}",
    );
}
