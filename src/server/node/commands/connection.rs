//! The commands that set up, test and end a connection: HELLO, AUTH, SELECT, PROTO, READONLY, RESET, PING, ECHO, QUIT.

use super::{
    access,
    call::{Call, Outcome, Reply, fail, ok},
    client::checked_name,
    replication,
};
use base::{
    probe::{Mutant, planted},
    proto::{Args, Dialect, Style, TOOL_NAME, integer},
};
use clients::{
    connections::{Connection, Role},
    ports::cluster::ClusterPort,
    roles::Interest,
};
use data::{
    acl::{Login, LoginError},
    command::{
        CommandError::{self, Fixed},
        Selected,
        about::REDIS_VERSION,
        args::{word, wrong_count},
    },
};

const NO_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
    version at the same time";
const NO_PASSWORDS: &str = "ERR AUTH <password> called without any password configured for the default user. \
                            Are you sure your configuration is correct?";

/// The options of HELLO.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hello<'a> {
    /// Whether the client asks for RESP3 or RESP2. `None` keeps the current version.
    is_resp3: Option<bool>,
    /// A user and a password.
    pub(super) login: Option<(&'a [u8], &'a [u8])>,
    /// The new name of the connection.
    name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    pub(super) fn parse(args: Args<'a>) -> Result<Self, CommandError<'a>> {
        let is_resp3 = match args.get(1).map(integer) {
            None => None,
            Some(Some(version @ (2 | 3))) => Some(version == 3),
            Some(Some(_)) => return Err(Fixed("NOPROTO unsupported protocol version")),
            Some(None) => {
                return Err(Fixed("ERR Protocol version is not an integer or out of range"));
            }
        };
        let (mut login, mut name) = (None, None);
        let mut options = args.from(2).iter();
        while let Some(option) = options.next() {
            let wrong = CommandError::Word("ERR Syntax error in HELLO option '", option, "'");
            if option.eq_ignore_ascii_case(b"auth") {
                login = Some((options.next().ok_or(wrong)?, options.next().ok_or(wrong)?));
            } else if option.eq_ignore_ascii_case(b"setname") {
                name = Some(checked_name(options.next().ok_or(wrong)?)?);
            } else {
                return Err(wrong);
            }
        }
        Ok(Self { is_resp3, login, name })
    }

    /// Sets the RESP version and the name, and writes the reply, which is in the new version already. The server
    /// names itself `redis`, because some libraries accept no other name.
    pub(super) fn apply(
        self,
        connection: &mut Connection,
        (role, zone): (&str, Option<&str>),
        reply: Reply<'_, '_>,
    ) {
        connection.resp3 = self.is_resp3.unwrap_or(connection.resp3);
        match self.name {
            Some(name) if name == TOOL_NAME.as_bytes() => connection.set_library_name(name),
            Some(name) => connection.name = name.into(),
            None => {}
        }
        if reply.style() != Style::Plain {
            reply.set_style(connection.spoken(Style::Resp));
        }
        let mode = if connection.speaks_cluster() { "cluster" } else { "standalone" };
        reply.map(7 + zone.iter().len());
        for word in ["server", "redis", "version", REDIS_VERSION] {
            reply.bulk(word.as_bytes());
        }
        reply.bulk(b"proto");
        reply.integer(connection.resp().into());
        reply.bulk(b"id");
        reply.integer(connection.id() as i64);
        for word in ["mode", mode, "role", role, "modules"] {
            reply.bulk(word.as_bytes());
        }
        reply.array(0);
        if let Some(zone) = zone {
            reply.bulk(b"availability_zone");
            reply.bulk(zone.as_bytes());
        }
    }
}

pub(super) fn hello<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let hello = Hello::parse(args)?;
    if let Some((user, password)) = hello.login {
        if let Some(refusal) = access::refusal(call) {
            return Err(Fixed(refusal));
        }
        if let Err(error) = access::log_in(call, "hello", Some(user), password) {
            return refuse_login(call, error);
        }
    }
    if call.connection().is_logged_out() {
        return Err(Fixed(NO_LOGIN));
    }
    // Some cluster clients look for another node only if they can't connect to their current one.
    let refusal = call.node.cluster_port.as_deref().and_then(ClusterPort::refusal);
    if let Some(refusal) = refusal.filter(|_| call.connection().speaks_cluster()) {
        return fail(refusal, reply);
    }
    let role = replication::tell_role(call, Interest::Unknown);
    let role = if role == Role::Master { "master" } else { "replica" };
    let zone = call.node.settings().zone;
    hello.apply(call.connection(), (role, zone.name()), reply);
    Ok(())
}

pub(super) fn auth<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let (user, password) = match args.len() {
        2 => (None, word(args, 1)),
        3 => (Some(word(args, 1)), word(args, 2)),
        _ => return Err(CommandError::Syntax),
    };
    match access::log_in(call, "auth", user, password) {
        Ok(()) => ok(reply),
        Err(error) => refuse_login(call, error),
    }
}

pub(super) fn select<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    match Selected::of(word(args, 1), connection.strong.context.all_are_strong) {
        Ok(selected) => {
            connection.select(selected);
            reply.ok();
        }
        Err(error) => {
            reply.error_with_hint(error, "databases are 0 to 15");
        }
    }
    Ok(())
}

/// PROTO. Its reply is in the new protocol already, like that of HELLO.
pub(super) fn proto<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    connection.dialect = match &word(args, 1).to_ascii_lowercase()[..] {
        b"text" => Dialect::Text,
        b"resp" => Dialect::Resp,
        _ => return Err(CommandError::Syntax),
    };
    reply.set_style(connection.spoken(Style::of_line(connection.dialect, false)));
    ok(reply)
}

/// READONLY. On the cluster port it has an effect only at a replica, as in Redis Cluster. With leases for
/// followers it has none in the strong databases (L28), so a cluster client keeps the fast path.
pub(super) fn read_only<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let is_replica = call.node.cluster_port.as_deref().is_some_and(ClusterPort::is_replica);
    let may_be_stale = is_replica && !call.node.setup.timing.has_follower_leases;
    let connection = call.connection();
    connection.readonly = !connection.speaks_cluster() || may_be_stale;
    ok(reply)
}

pub(super) fn read_write<'a>(
    connection: &mut Connection,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    connection.readonly &= planted(Mutant::ReadOnlyStays);
    ok(reply)
}

pub(super) fn reset<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let clients = &mut call.node.clients;
    clients.listeners.forget(call.link, &mut call.node.strong);
    let client = clients.table.current();
    let login = clients.accounts.first_login(client.proof.as_ref());
    client.client_info.login = clients.accounts.login_facts(call.now, None);
    reset_to(&mut client.connection, login, reply);
    Ok(())
}

/// The part of RESET that concerns only the connection.
pub(super) fn reset_to(connection: &mut Connection, login: Login, reply: Reply<'_, '_>) {
    connection.reset(login);
    if reply.style() != Style::Plain {
        reply.set_style(Style::Resp);
    }
    reply.simple("RESET");
}

pub(super) fn ping<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    match args.len() {
        1 => reply.simple("PONG"),
        2 => return echo(connection, args, reply),
        _ => return Err(wrong_count(args)),
    }
    Ok(())
}

pub(super) fn echo<'a>(_: &mut Connection, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    reply.bulk(word(args, 1));
    Ok(())
}

pub(super) fn quit<'a>(
    connection: &mut Connection,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    connection.shut();
    ok(reply)
}

/// A command of Redis that has nothing to do here.
pub(super) fn do_nothing<'a>(_: &mut Connection, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    ok(reply)
}

fn refuse_login<'a>(call: &mut Call<'_>, error: LoginError) -> Outcome<'a> {
    match error {
        LoginError::NoPassword => return Err(Fixed(NO_PASSWORDS)),
        LoginError::Wrong => {
            let caller = call.defer_alone();
            access::refuse_login(call, caller, None);
        }
    }
    Ok(())
}
