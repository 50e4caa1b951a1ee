//! A connection for administrative commands, whose failures name the server and the command.

use std::time::Duration;

use tool::{Failure, output::escape_controls};

use crate::{BUSY_TIMEOUT, ConnectOptions, Connection, Target, Targets, Value};

pub struct Remote {
    pub address: Target,
    pub options: ConnectOptions,
    connection: Connection,
}

impl Remote {
    pub fn open(address: &Target, options: &ConnectOptions) -> Result<Self, Failure> {
        let connection = Connection::open(address, options, false, BUSY_TIMEOUT);
        let connection = connection.map_err(|error| address.unreachable(&error))?;
        // Don't quote the server's error, which may contain the password.
        if connection.refusal.is_some() {
            return Err(Failure::Remote(format!("the password for {address} is missing or wrong")));
        }
        Ok(Self { address: address.clone(), options: options.clone(), connection })
    }

    /// Connects to one of the nodes of `--to`.
    pub fn open_any(nodes: &Targets, options: &ConnectOptions) -> Result<Self, Failure> {
        let (address, connection) = nodes.connect_any(options, BUSY_TIMEOUT)?;
        Ok(Self { options: options.for_target(&address)?, address, connection })
    }

    /// Replaces the connection, on which an earlier reply may still be outstanding.
    pub fn reopen(&mut self) -> Result<(), Failure> {
        *self = Self::open(&self.address, &self.options)?;
        Ok(())
    }

    pub fn set_timeout(&mut self, timeout: Duration) -> Result<(), Failure> {
        self.connection.set_timeout(timeout).map_err(|error| self.address.unreachable(&error))
    }

    /// Sends a request. The outer error means that it may have been carried out, and the inner one is an error reply.
    pub fn ask<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Result<Value, String>, Failure> {
        match self.connection.call(words).map_err(|error| self.address.unreachable(&error))? {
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
