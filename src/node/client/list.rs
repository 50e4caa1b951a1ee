//! The client list: CLIENT LIST, CLIENT INFO and CLIENT KILL.

use std::{fmt::Write as _, net::SocketAddr};

use crate::{
    Addresses, LinkId,
    client::{
        connections::Connections,
        state::{Caller, Client, ClientInfo},
    },
    conn::Connection,
};
use base::time::{Instant, Now};
use data::{acl::Users, command::Kill};

/// What other parts of the node know of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum State {
    /// It waits for a key, or in WAIT.
    Blocked,
    Monitor,
    Usual,
}

/// CLIENT LIST, CLIENT INFO: a line for each wanted connection.
pub(crate) fn tell(
    now: Now,
    table: &mut Connections,
    caller @ (link, _): Caller,
    state: impl Fn(LinkId) -> State,
    wanted: impl Fn(LinkId, &Connection) -> bool,
) {
    let mut text = String::new();
    for (at, Client { connection, client_info, fresh, .. }) in table.iter() {
        // A connection that has sent nothing yet may be that of a member.
        if !*fresh && wanted(at, connection) {
            line(&mut text, now, (at, at == link, state(at)), connection, client_info);
        }
    }
    table.reply(caller, |writer| writer.lines(&text));
}

/// CLIENT KILL.
pub(crate) fn kill(
    now: Now,
    table: &mut Connections,
    caller @ (link, _): Caller,
    users: &Users,
    kill: &Kill<Box<[u8]>>,
) {
    if let Some(user) = kill.user.as_ref().filter(|user| users.get(user).is_none()) {
        let user = String::from_utf8_lossy(user);
        return table
            .reply(caller, |writer| writer.error(format_args!("ERR No such user '{user}'")));
    }
    let is = |address: SocketAddr, wanted: &Option<Box<[u8]>>| {
        wanted.as_ref().is_none_or(|wanted| **wanted == *address.to_string().as_bytes())
    };
    let mut found = Vec::new();
    for (at, Client { connection, client_info, .. }) in
        table.iter().filter(|(_, client)| !client.fresh)
    {
        let old = kill.age.is_none_or(|age| client_info.since + age <= now.mono);
        let named = kill.user.as_ref().is_none_or(|user| **user == *connection.login().name());
        let numbered = kill.id.is_none_or(|id| id == connection.id());
        let addressed =
            is(client_info.addresses.from, &kill.from) && is(client_info.addresses.to, &kill.to);
        let spared = at == link && !kill.include_self;
        if old && named && numbered && addressed && !spared && !kill.none {
            found.push(at);
        }
    }
    table.reply(caller, |writer| match found.len() {
        0 if kill.one => writer.error("ERR No such client"),
        _ if kill.one => writer.ok(),
        count => writer.integer(count as i64),
    });
    for at in found {
        // The one that asks gets its reply first.
        if at == link { table.shut(at) } else { table.close(at) }
    }
}

/// A line with the fields in the order of Redis 7.2, which some clients rely on. `asks` is true for the
/// connection that asks.
pub(crate) fn line(
    text: &mut String,
    now: Now,
    (link, asks, state): (LinkId, bool, State),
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
    let flags = match (state, queued) {
        (State::Monitor, _) => "O",
        (State::Blocked, _) => "b",
        (State::Usual, Some(_)) => "x",
        (State::Usual, None) => "N",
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
