//! One client of `quorate check`: sends operations, records the replies, and switches to the next node when a node does
//! not answer.

use std::{
    io,
    time::{Duration, Instant},
};

use base::rng::Rng;
use client::{ConnectOptions, Connection, Target, Value, append_request};
use data::{
    check::{
        cell::{Action, Observed},
        keys::{Event, Fate, Request},
    },
    command::op::{Answer, SetReply},
};

use super::workload::{Keys, Workload};

/// How long a node may take to answer: longer than nodes let an operation wait.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to accept a connection and a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(1);
/// On average, a client switches to another node after this many operations.
const SWITCH_EVERY: u64 = 300;
/// Errors that are regular results of an operation. Any other error, except INDOUBT, means that it was not executed.
const RESULTS: [&str; 2] = ["ERR value is not an integer", "ERR increment or decrement"];

pub(super) struct Client<'k> {
    process: u64,
    clients: u64,
    nodes: &'k [(Target, ConnectOptions)],
    /// The index of the current node.
    at: usize,
    connection: Option<Connection>,
    keys: &'k Keys,
    workload: Workload<'k>,
    began: Instant,
    events: Vec<Event>,
}

impl<'k> Client<'k> {
    pub(super) fn new(
        number: u64,
        clients: u64,
        nodes: &'k [(Target, ConnectOptions)],
        keys: &'k Keys,
        seed: u64,
        began: Instant,
    ) -> Self {
        let rng = Rng::new(seed.wrapping_add(number));
        Self {
            process: number,
            clients,
            nodes,
            at: number as usize % nodes.len(),
            connection: None,
            keys,
            workload: Workload::new(keys, rng, number),
            began,
            events: Vec::new(),
        }
    }

    pub(super) fn into_events(self) -> Vec<Event> {
        self.events
    }

    /// Runs one operation and records it. Returns false if the node could not be reached.
    pub(super) fn step(&mut self) -> bool {
        let Some(mut connection) = self.connection.take().or_else(|| self.connect()) else {
            self.switch_node();
            return false;
        };
        let (index, asked) = self.workload.next();
        let start = self.now();
        let fate = match call(&mut connection, &asked) {
            Ok(fate) => {
                self.connection = Some(connection);
                fate
            }
            Err(error) => Fate::Unknown(format!("no answer: {error}")),
        };
        let end = self.now();
        if let Fate::Ok(Observed(Answer::Bulk(value))) = &fate {
            self.workload.on_read(index, value);
        }
        let process = self.process;
        if matches!(fate, Fate::Unknown(_)) {
            self.keys.on_unknown_outcome(index);
            // The operation may still take effect, so what follows counts as another process.
            self.process += self.clients;
        }
        self.events.push(Event { process, asked, start, end, fate });
        if self.connection.is_none() || self.workload.one_in(SWITCH_EVERY) {
            self.switch_node();
        }
        true
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }

    fn switch_node(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.nodes.len();
    }

    fn connect(&self) -> Option<Connection> {
        let (target, options) = &self.nodes[self.at];
        let mut connection = Connection::connect(target, options, LOGIN_TIMEOUT).ok()?;
        connection.set_timeout(options.timeout().unwrap_or(TIMEOUT)).ok()?;
        if let Some(db) = target.database {
            connection
                .call(&["SELECT", &db.to_string()])
                .ok()
                .filter(|reply| reply.error().is_none())?;
        }
        Some(connection)
    }
}

fn call(connection: &mut Connection, request: &Request) -> io::Result<Fate> {
    match request {
        Request::Group(transaction) => match &transaction.words()[..] {
            [words] => fate(connection.call(words)?, false),
            commands => transact(connection, commands),
        },
        Request::Key(asked) => {
            let action = asked.action();
            let conditional = matches!(action, Action::Set { reply: SetReply::Outcome, .. });
            fate(connection.call(&asked.words())?, conditional)
        }
    }
}

fn transact(connection: &mut Connection, commands: &[Vec<String>]) -> io::Result<Fate> {
    // Wait for the reply to MULTI: if it were refused, the commands would be executed one by one.
    if let Value::Error(text) = connection.call(&["MULTI"])? {
        return Ok(Fate::Failed(text));
    }
    let mut requests = Vec::new();
    commands.iter().for_each(|words| append_request(words, &mut requests));
    append_request(&["EXEC"], &mut requests);
    connection.send(&requests)?;
    // A command that is not queued makes EXEC fail.
    commands.iter().try_for_each(|_| connection.read_reply().map(drop))?;
    fate(connection.read_reply()?, false)
}

/// Converts a reply into the outcome of the operation. For a `conditional` SET, null means that its condition did not
/// hold.
fn fate(reply: Value, conditional: bool) -> io::Result<Fate> {
    let is_result = |text: &str| RESULTS.iter().any(|result| text.starts_with(result));
    Ok(match reply {
        Value::Error(text) if text.starts_with("INDOUBT") => Fate::Unknown(text),
        Value::Error(text) if !is_result(&text) => Fate::Failed(text),
        Value::Null if conditional => Fate::Ok(Observed(Answer::NotSet)),
        reply => Fate::Ok(Observed(answer(reply)?)),
    })
}

/// Converts a reply into an `Answer`. An error inside the reply to EXEC is kept as an answer, which no order of the
/// operations can explain.
fn answer(reply: Value) -> io::Result<Answer<'static>> {
    Ok(match reply {
        Value::Array(all) => Answer::List(all.into_iter().map(answer).collect::<Result<_, _>>()?),
        Value::Bulk(value) => Answer::Bulk(value.into()),
        Value::Error(text) => Answer::Error(text.into()),
        Value::Integer(number) => Answer::Integer(number),
        Value::Null => Answer::Nil,
        Value::Simple(text) if text == "OK" => Answer::Ok,
        other => return Err(io::Error::other(format!("unexpected reply {other:?}"))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_become_fates() {
        let ok = |answer| Some(Fate::Ok(Observed(answer)));
        let integer = "ERR value is not an integer or out of range";
        for (bytes, conditional, fate) in [
            ("+OK\r\n", false, ok(Answer::Ok)),
            (":-3\r\n", false, ok(Answer::Integer(-3))),
            ("$-1\r\n", false, ok(Answer::Nil)),
            ("$-1\r\n", true, ok(Answer::NotSet)),
            ("$3\r\na\r\n\r\n", false, ok(Answer::Bulk(b"a\r\n"[..].into()))),
            ("$3\r\na\r\n", false, None),
            (
                "-ERR value is not an integer or out of range\r\n",
                false,
                ok(Answer::Error(integer.into())),
            ),
            ("-NOREPLICAS no\r\n", false, Some(Fate::Failed("NOREPLICAS no".to_owned()))),
            ("-INDOUBT so\r\n", false, Some(Fate::Unknown("INDOUBT so".to_owned()))),
            ("+O", false, None),
            ("+PONG\r\n", false, None),
            ("*2\r\n+OK\r\n$-1\r\n", false, ok(Answer::List(vec![Answer::Ok, Answer::Nil]))),
            ("*1\r\n+QUEUED\r\n", false, None),
        ] {
            let reply = Value::read(&mut bytes.as_bytes());
            let read = reply.and_then(|reply| super::fate(reply, conditional));
            assert_eq!(read.ok(), fate, "{bytes:?}");
        }
    }
}
