//! Connects to the cluster that follows, and repeats requests while it fails over.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use super::status::{self, ShardStatus};
use crate::cli::{
    client::{ConnectOptions, Connection, Targets, Value},
    failure::Failure,
    output::{duration, escape_controls},
};

/// A node that does not answer for this long is given up for another one.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The codes of the errors that an election or a restart causes.
const TEMPORARY: [&str; 6] =
    ["BUSY", "CLUSTERDOWN", "INDOUBT", "LOADING", "NOREPLICAS", "TRYAGAIN"];

pub(super) struct Nodes {
    pub(super) addresses: Targets,
    pub(super) options: ConnectOptions,
    /// How long requests are repeated.
    pub(super) patience: Duration,
}

/// A client of the target, which connects again after a failure.
pub(super) struct Client<'a> {
    pub(super) nodes: &'a Nodes,
    connection: Option<Connection>,
    /// When the current series of failures began.
    failing_since: Option<Instant>,
}

impl<'a> Client<'a> {
    pub(super) const fn new(nodes: &'a Nodes) -> Self {
        Self { nodes, connection: None, failing_since: None }
    }

    /// Returns the connection. A new one goes to a leader if possible, which saves forwarding every batch.
    pub(super) fn connection(&mut self) -> io::Result<&mut Connection> {
        if let Some(connection) = self.connection.take() {
            return Ok(self.connection.insert(connection));
        }
        let (mut best, mut failure) = (None, io::Error::other("there is no node"));
        for address in self.nodes.addresses.iter() {
            let opened = Connection::connect(address, &self.nodes.options, TIMEOUT).and_then(
                |mut connection| Ok((connection.call(&["INFO", "replication"])?, connection)),
            );
            match opened {
                Ok((info, connection)) if info.info_field("role") == Some("master") => {
                    return Ok(self.connection.insert(connection));
                }
                Ok((info, connection)) => {
                    if best.is_none() || info.info_field("master_link_status") == Some("up") {
                        best = Some(connection);
                    }
                }
                Err(error) => failure = error,
            }
        }
        Ok(self.connection.insert(best.ok_or(failure)?))
    }

    /// Reads the next reply. An error that is only temporary counts as a failure of the connection.
    pub(super) fn read_reply(&mut self) -> io::Result<Value> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        check(connection.read_reply()?)
    }

    /// Drops the connection after a failure, and waits a moment. Fails once the failures have lasted too long.
    pub(super) fn back_off(&mut self, error: &io::Error) -> Result<(), Failure> {
        self.connection = None;
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if failing >= self.nodes.patience {
            let (nodes, time) = (&self.nodes.addresses, duration(failing));
            return Err(Failure::Remote(format!("gave up on {nodes} after {time}: {error}")));
        }
        thread::sleep(RETRY_INTERVAL);
        Ok(())
    }

    /// Ends a series of failures.
    pub(super) const fn note_success(&mut self) {
        self.failing_since = None;
    }

    /// Sends a request once. After a failure, the next request uses a new connection.
    fn try_call(&mut self, words: &[&str]) -> io::Result<Value> {
        let reply = self.connection().and_then(|connection| check(connection.call(words)?));
        reply.inspect_err(|_| self.connection = None)
    }

    /// Sends a request that is safe to repeat, until it gets a lasting answer. An error reply is a failure.
    pub(super) fn call(&mut self, words: &[&str]) -> Result<Value, Failure> {
        let failing_before = self.failing_since;
        let reply = loop {
            match self.try_call(words) {
                Ok(reply) => break reply,
                Err(error) => self.back_off(&error)?,
            }
        };
        self.failing_since = failing_before;
        let Some(error) = reply.error() else { return Ok(reply) };
        let (nodes, request) = (&self.nodes.addresses, words.join(" "));
        Err(Failure::Remote(format!("{nodes} refused {request}: {}", escape_controls(error))))
    }

    pub(super) fn status(&mut self) -> Result<Vec<ShardStatus>, Failure> {
        status::of_target(&self.call(&["FOLLOW", "STATUS"])?, &self.nodes.addresses)
    }

    /// Like `status`, but with only one attempt.
    pub(super) fn try_status(&mut self) -> Option<Vec<ShardStatus>> {
        status::parse(&self.try_call(&["FOLLOW", "STATUS"]).ok()?)
    }

    /// Returns the number of keys in a database.
    pub(super) fn count_keys(&mut self, db: u8) -> Result<u64, Failure> {
        // A new connection would count database 0, so both requests are repeated together.
        loop {
            self.call(&["SELECT", &db.to_string()])?;
            match self.try_call(&["DBSIZE"]) {
                Ok(Value::Integer(count)) => {
                    self.note_success();
                    return Ok(count as u64);
                }
                Ok(reply) => {
                    let why = escape_controls(reply.error().unwrap_or_default());
                    return Err(Failure::Remote(format!(
                        "{} refused DBSIZE: {why}",
                        self.nodes.addresses
                    )));
                }
                Err(error) => self.back_off(&error)?,
            }
        }
    }
}

fn check(reply: Value) -> io::Result<Value> {
    match reply.error() {
        Some(error) if TEMPORARY.iter().any(|code| error.starts_with(code)) => {
            Err(io::Error::other(escape_controls(error)))
        }
        _ => Ok(reply),
    }
}
