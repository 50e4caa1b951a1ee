//! A connection together with its address, whose failures name the server.

use std::{fmt::Display, io, time::Duration};

use tool::{Failure, output::escape_controls};

use crate::{BUSY_TIMEOUT, ConnectOptions, Connection, Target, Targets, Value};

pub struct Remote {
    pub address: Target,
    pub options: ConnectOptions,
    pub connection: Connection,
    /// Whether failures say that the server can't be read from.
    is_for_reading: bool,
}

impl Remote {
    pub fn new(address: &Target, options: &ConnectOptions, connection: Connection) -> Self {
        Self {
            address: address.clone(),
            options: options.clone(),
            connection,
            is_for_reading: false,
        }
    }

    /// Connects and logs in to a node. `timeout` applies unless `options` has one.
    pub fn connect(
        address: &Target,
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let connection = Connection::connect(address, options, timeout);
        Ok(Self::new(address, options, connection.map_err(|error| address.unreachable(&error))?))
    }

    /// Like `connect`, for the node that [`Targets::choose`] picks.
    pub fn connect_any(
        nodes: &Targets,
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (address, connection) =
            nodes.choose(options, |node, options| Connection::connect(node, options, timeout))?;
        Ok(Self::new(&address, &options.for_target(&address)?, connection))
    }

    /// Connects to any kind of server with RESP2. A refused login is no failure yet.
    pub fn open_unchecked(
        address: &Target,
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let connection = Connection::open(address, options, false, timeout);
        Ok(Self::new(address, options, connection.map_err(|error| address.unreachable(&error))?))
    }

    /// Connects and logs in to any kind of server with RESP2.
    pub fn open(address: &Target, options: &ConnectOptions) -> Result<Self, Failure> {
        let remote = Self::open_unchecked(address, options, BUSY_TIMEOUT)?;
        remote.check_available()?;
        // Don't quote the server's error, which may contain the password.
        if remote.connection.refusal.is_some() {
            return Err(Failure::Remote(format!("the password for {address} is missing or wrong")));
        }
        Ok(remote)
    }

    /// Makes later failures say that the server can't be read from. Fails if it has refused the login, and then
    /// suggests `password_flag`.
    pub fn for_reading(self, password_flag: &str) -> Result<Self, Failure> {
        self.check_available()?;
        if self.connection.refusal.is_some() {
            return Err(self.unreadable(format_args!(
                "the password is missing or wrong; give it in the URL or with {password_flag}"
            )));
        }
        Ok(Self { is_for_reading: true, ..self })
    }

    /// Fails if the server has not checked the password.
    fn check_available(&self) -> Result<(), Failure> {
        match &self.connection.unavailable {
            Some(why) => Err(self.address.unreachable(&io::Error::other(why.clone()))),
            None => Ok(()),
        }
    }

    /// Replaces the connection, on which an earlier reply may still be outstanding.
    pub fn reopen(&mut self) -> Result<(), Failure> {
        self.connection = Self::open(&self.address, &self.options)?.connection;
        Ok(())
    }

    pub fn set_timeout(&mut self, timeout: Duration) -> Result<(), Failure> {
        self.run(|connection| connection.set_timeout(timeout))
    }

    /// Uses the connection, and names the server if that fails.
    pub fn run<T>(
        &mut self,
        work: impl FnOnce(&mut Connection) -> io::Result<T>,
    ) -> Result<T, Failure> {
        work(&mut self.connection).map_err(|error| {
            if self.is_for_reading {
                self.unreadable(error)
            } else {
                self.address.unreachable(&error)
            }
        })
    }

    pub fn unreadable(&self, why: impl Display) -> Failure {
        Failure::Remote(format!("can't read from {}: {}", self.address, escape_controls(why)))
    }

    /// Sends a request, and returns the reply, which may be an error. After a failure it may have been carried out.
    pub fn request<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Value, Failure> {
        self.run(|connection| connection.call(words))
    }

    /// Like `request`, but the inner error is the printable text of an error reply.
    pub fn ask<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Result<Value, String>, Failure> {
        match self.request(words)? {
            Value::Error(why) => Ok(Err(escape_controls(why.trim_end()))),
            reply => Ok(Ok(reply)),
        }
    }

    /// Like `ask`, but an error reply is a failure too.
    pub fn call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Value, Failure> {
        self.ask(words)?.map_err(|why| Failure::Remote(self.refusal(words, &why)))
    }

    /// Describes the error reply to a request, of which it shows only the command and the subcommand.
    pub fn refusal<W: AsRef<[u8]>>(&self, words: &[W], why: &str) -> String {
        let name = words.iter().take(2).map(|word| String::from_utf8_lossy(word.as_ref()));
        format!("{} refuses {}: {why}", self.address, Vec::from_iter(name).join(" "))
    }

    /// Returns the value of a setting, which is empty if the server lacks it. The inner error describes a refusal.
    pub fn setting(&mut self, name: &str) -> Result<Result<String, String>, Failure> {
        let request = ["CONFIG", "GET", name];
        Ok(match self.ask(&request)? {
            Ok(reply) => Ok(text_field(&reply, name)),
            Err(why) => Err(self.refusal(&request, &why)),
        })
    }
}

/// Returns the text of a key in a map, which is empty if the key is missing.
pub fn text_field(map: &Value, name: &str) -> String {
    map.field(name).map(|value| value.lossy_text().into_owned()).unwrap_or_default()
}

/// Returns the elements of an array. Other replies have none.
pub fn elements(reply: &Value) -> &[Value] {
    match reply {
        Value::Array(elements) => elements,
        _ => &[],
    }
}
