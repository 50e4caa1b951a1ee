//! Reads the keys of a running Redis by SCAN. Unlike replication, that is allowed on hosted servers, makes the
//! server fork no process, and does not depend on its version of RDB.
//!
//! The user needs SCAN, GET and PTTL; other commands are used if they are allowed. SCAN also names keys that the
//! user may not read, which are passed on as denied.

use std::{fmt::Display, time::Duration};

use base::record::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use data::rdb::{Content, Key};

use super::source_state::SourceState;
use crate::cli::{
    failure::Failure,
    output::{now_ms, plain},
    resp::{Access, Connection, Target, Value, append_request},
};

/// How long the server may take to answer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Keys asked for at a time.
const SCAN_COUNT: &[u8] = b"1000";
/// Values are fetched when they add up to this many bytes, which the server must hold for us.
const FETCH_SIZE: usize = 1024 * 1024;
/// The size that a value counts as if the server does not tell it.
const GUESSED_SIZE: usize = 16 * 1024;
/// What INFO has while a server reads a file, or the copy of its primary.
const LOADING_LINES: [&str; 2] = ["loading:1", "async_loading:1"];
const LOADING: &str = "it is still loading its data; import it when it has finished";

pub(super) enum Found<'a> {
    /// The name of a key that the user may not read.
    Denied(&'a [u8]),
    Key(Key<'a>),
}

type Visit<'a> = dyn FnMut(Found<'_>) -> Result<(), Failure> + 'a;

pub(super) struct Server {
    name: String,
    connection: Connection,
    /// It has PEXPIRETIME, which came with Redis 7.0.
    has_deadlines: bool,
    /// The user may run TYPE and STRLEN.
    has_types: bool,
}

impl Server {
    pub(super) fn connect(target: &Target, access: &Access) -> Result<Self, Failure> {
        let connection = Connection::open(target, access, false, TIMEOUT);
        let connection = connection.map_err(|error| target.unreachable(&error))?;
        let mut server =
            Self { name: target.to_string(), connection, has_deadlines: false, has_types: false };
        // Not the server's own words, which may repeat the password.
        if server.connection.refusal.is_some() {
            return Err(server.failure(
                "the password is missing or wrong; give it in the URL or with --source-password-file",
            ));
        }
        server.has_deadlines = server.runs("PEXPIRETIME")?;
        server.has_types = server.runs("TYPE")? && server.runs("STRLEN")?;
        Ok(server)
    }

    /// Whether the server has a command of one key, and lets the user run it for any keys at all.
    fn runs(&mut self, command: &str) -> Result<bool, Failure> {
        self.send(&[command], &[b""])?;
        let reply = self.answer()?;
        Ok(is_key_denied(&reply) || reply.error().is_none_or(|why| why.starts_with("MOVED")))
    }

    pub(super) fn state(&mut self) -> Result<SourceState, Failure> {
        let hello = self.connection.greet(false).map_err(|error| self.failure(error))?;
        let says = |name, word: &[u8]| hello.field(name).and_then(Value::text) == Some(word);
        let reply = self.connection.ask(&["INFO"]).map_err(|error| self.failure(error))?;
        let info = reply.text().filter(|_| reply.error().is_none());
        let info = info.map(|info| String::from_utf8_lossy(info).into_owned());
        if info.iter().flat_map(|info| info.lines()).any(|line| LOADING_LINES.contains(&line)) {
            return Err(self.failure(LOADING));
        }
        Ok(SourceState {
            info,
            is_replica: says("role", b"replica"),
            is_cluster: says("mode", b"cluster"),
        })
    }

    pub(super) fn scan(&mut self, db: u64, visit: &mut Visit<'_>) -> Result<(), Failure> {
        // Databases come in their order, and a server with only one may refuse SELECT.
        if db != 0 {
            self.ask(&[b"SELECT", db.to_string().as_bytes()])?;
        }
        let mut cursor = b"0".to_vec();
        loop {
            let reply = self.ask(&[b"SCAN", &cursor, b"COUNT", SCAN_COUNT])?;
            let (next, names) = page(&reply).ok_or_else(|| self.unexpected(&reply))?;
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for (name, size) in self.strings(db, &names, visit)? {
                batch.push(name);
                bytes += size;
                if bytes >= FETCH_SIZE {
                    self.fetch(db, &std::mem::take(&mut batch), visit)?;
                    bytes = 0;
                }
            }
            self.fetch(db, &batch, visit)?;
            if next == b"0" {
                return Ok(());
            }
            cursor = next.to_vec();
        }
    }

    /// Returns the strings that fit, with their sizes, and passes on the other keys.
    fn strings<'a>(
        &mut self,
        db: u64,
        names: &[&'a [u8]],
        visit: &mut Visit<'_>,
    ) -> Result<Vec<(&'a [u8], usize)>, Failure> {
        if !self.has_types {
            return Ok(names.iter().map(|name| (*name, GUESSED_SIZE)).collect());
        }
        self.send(&["TYPE", "STRLEN"], names)?;
        let mut strings = Vec::new();
        for name in names.iter().copied() {
            let (kind, size) = (self.answer()?, self.answer()?);
            if is_key_denied(&kind) || is_key_denied(&size) {
                visit(Found::Denied(name))?;
                continue;
            }
            let Value::Simple(kind) = &kind else { return Err(self.unexpected(&kind)) };
            let content = match (kind.as_str(), &size) {
                ("none", _) => continue,
                ("string", Value::Integer(size)) if fits(name, *size as usize) => {
                    strings.push((name, *size as usize));
                    continue;
                }
                ("string", Value::Integer(_)) => Content::TooLarge,
                ("string", other) => self.retyped(other)?,
                (other, _) => Content::Other(other),
            };
            visit(Found::Key(Key { db, name, expires_at_ms: None, content }))?;
        }
        Ok(strings)
    }

    fn fetch(&mut self, db: u64, names: &[&[u8]], visit: &mut Visit<'_>) -> Result<(), Failure> {
        let (expiry, since_ms) =
            if self.has_deadlines { ("PEXPIRETIME", 0) } else { ("PTTL", now_ms()) };
        self.send(&["GET", expiry], names)?;
        for name in names {
            let (value, expiry) = (self.answer()?, self.answer()?);
            if is_key_denied(&value) || is_key_denied(&expiry) {
                visit(Found::Denied(name))?;
                continue;
            }
            let expires_at_ms = match expiry {
                Value::Integer(-2) => continue,
                Value::Integer(ms) => u64::try_from(ms).ok().map(|ms| since_ms + ms),
                other => return Err(self.unexpected(&other)),
            };
            let content = match &value {
                Value::Null => continue,
                Value::Bulk(value) if fits(name, value.len()) => Content::String(value),
                Value::Bulk(_) => Content::TooLarge,
                other => self.retyped(other)?,
            };
            visit(Found::Key(Key { db, name, expires_at_ms, content }))?;
        }
        Ok(())
    }

    /// A client may replace a string by another type between two of our requests. Without TYPE, all other types
    /// show in this way.
    fn retyped(&self, reply: &Value) -> Result<Content<'static>, Failure> {
        let retyped = reply.error().is_some_and(|error| error.starts_with("WRONGTYPE"));
        let name = if self.has_types { "changed" } else { "unknown" };
        if retyped { Ok(Content::Other(name)) } else { Err(self.unexpected(reply)) }
    }

    /// Sends each of the commands for each of the keys.
    fn send(&mut self, commands: &[&str], names: &[&[u8]]) -> Result<(), Failure> {
        let mut requests = Vec::new();
        for name in names {
            commands
                .iter()
                .for_each(|word| append_request(&[word.as_bytes(), name], &mut requests));
        }
        self.connection.send(&requests).map_err(|error| self.failure(error))
    }

    fn answer(&mut self) -> Result<Value, Failure> {
        self.connection.answer().map_err(|error| self.failure(error))
    }

    fn ask(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        let reply = self.connection.ask(words).map_err(|error| self.failure(error))?;
        if reply.error().is_some() { Err(self.unexpected(&reply)) } else { Ok(reply) }
    }

    fn unexpected(&self, reply: &Value) -> Failure {
        match reply.error() {
            Some(why) if why.starts_with("LOADING") => self.failure(LOADING),
            Some(why) if why.starts_with("NOPERM") => self.failure(format_args!(
                "{why}; the user needs +@read, or +scan +get +pttl, and for other databases than 0 +select"
            )),
            Some(why) => self.failure(why),
            None => self.failure("it does not answer as Redis does"),
        }
    }

    fn failure(&self, why: impl Display) -> Failure {
        Failure::Remote(format!("can't read from {}: {}", self.name, plain(why)))
    }
}

/// Whether the user may not use this key. Redis and Valkey have several wordings for that, but only one for a
/// command that is denied.
fn is_key_denied(reply: &Value) -> bool {
    reply.error().is_some_and(|why| why.starts_with("NOPERM") && !why.contains("to run the '"))
}

const fn fits(name: &[u8], value_size: usize) -> bool {
    name.len() <= KEY_SIZE_MAX && value_size <= VALUE_SIZE_MAX
}

/// The cursor and the keys in a reply to SCAN.
fn page(reply: &Value) -> Option<(&[u8], Vec<&[u8]>)> {
    let Value::Array(parts) = reply else { return None };
    let [cursor, Value::Array(names)] = parts.as_slice() else { return None };
    cursor.text().zip(names.iter().map(Value::text).collect())
}
