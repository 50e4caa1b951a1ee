//! The connection to one primary: the handshake of a replica, and then the loop that receives and acknowledges.
//!
//! Redis must not rely on this tool, which can't become a primary. So the tool acknowledges only offset 0, and neither
//! WAIT nor FAILOVER counts it. quorate relies on no replica, and gets the true offset for INFO to show.

use std::{
    io::{self, BufRead as _, ErrorKind, Read as _},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use client::{ConnectOptions, Connection, Target, Value, append_request};
use tool::{Failure, output::escape_controls, runtime};

use super::{
    halt::Halt,
    position::{self, Position, Stamp},
    source::Primary,
    spool::Spool,
};

/// A source that sends nothing for this long is lost. It is the default of `repl-timeout` in Redis, which sends a
/// newline or a PING at least every 10 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The same for a member that serves its log, except during a copy. It sends something every second.
const LOG_SILENCE_MAX: Duration = Duration::from_secs(4);
/// Makes a connection that of a standby: PSYNC takes positions in the log, and FOLLOW acts on the node's own shard.
pub(crate) const AS_STANDBY: [&str; 3] = ["REPLCONF", "capa", "quorate-log"];
/// The longest time between a commit and its acknowledgement.
const TICK: Duration = Duration::from_millis(10);
/// An acknowledgement is repeated after this long, which keeps the source from timing out.
const ACK_INTERVAL: Duration = Duration::from_millis(200);
const READ_SIZE: usize = 256 * 1024;
/// The codes of the errors with which a source refuses PSYNC only for now.
const TEMPORARY: [&str; 6] =
    ["BUSY", "LOADING", "MASTERDOWN", "NOMASTERLINK", "NOREPLICAS", "TRYAGAIN"];
/// Valkey writes a snapshot in the newest format that this version of itself reads.
const VALKEY_VERSION: &str = "9.0.0";
/// Valkey moves a slot only when all replicas of version 8 or later have acknowledged that. So the tool takes back its
/// version once the format of the snapshot is settled. The ACK suppresses the reply, for which Valkey would close it.
const WITHDRAW_VERSION: [&str; 5] = ["REPLCONF", "version", "7.2.0", "ACK", "0"];
/// INFO has this field while a server waits for its replicas before it exits.
const SHUTDOWN_FIELD: &str = "shutdown_in_milliseconds";
/// The end of the command with which a primary asks for an acknowledgement.
const ACK_REQUEST_END: &[u8] = b"GETACK\r\n$1\r\n*\r\n";
/// How long a server may take to say whether it is shutting down.
const SHUTDOWN_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Product {
    Quorate,
    Redis,
    Valkey,
}

/// The source's answer to PSYNC.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The stream continues at the requested offset, with this replication id.
    Continue(String),
    /// This member can't continue its log from that position, for this reason. Another one may.
    NoLog(String),
    /// A snapshot follows, and then the stream after this position, which has no settings yet.
    Snapshot(Position),
}

pub(super) struct Link {
    address: Target,
    connection: Connection,
    options: ConnectOptions,
    product: Product,
    /// The replication id in the request.
    id: String,
    /// Whether the stream is the log of a quorate source.
    is_log: bool,
}

impl Link {
    /// Connects, and asks for the stream after `from`, or else for a snapshot. It does not wait for the answer, which a
    /// source may delay by seconds.
    pub(super) fn request(
        primary: &Primary,
        options: &ConnectOptions,
        from: Option<&Position>,
    ) -> Result<Self, Halt> {
        let (address, is_log) = (&primary.address, primary.log_id.is_some());
        let timeout = if is_log { LOG_SILENCE_MAX } else { SILENCE_MAX };
        let lost = |error| Halt::Lost(address.unreachable(&error).to_string());
        let mut connection = Connection::open(address, options, false, timeout).map_err(lost)?;
        let capability = if is_log { AS_STANDBY[2] } else { "psync2" };
        let reply =
            connection.call(&["REPLCONF", "capa", "eof", "capa", capability]).map_err(lost)?;
        if let Some(error) = reply.error() {
            return Err(refusal(address, error));
        }
        let info = connection.call(&["INFO", "server"]).map_err(lost)?;
        if info.info_field(SHUTDOWN_FIELD).is_some() {
            return Err(Halt::Lost(format!("{address} is shutting down")));
        }
        let mut product = Product::Quorate;
        if !is_log
            && connection.server.as_deref() != Some("quorate")
            && info.info_field("quorate_version").is_none()
        {
            // Valkey may call itself Redis, but only Redis refuses this option.
            let reply = connection.call(&["REPLCONF", "version", VALKEY_VERSION]).map_err(lost)?;
            product = if reply.error().is_some() { Product::Redis } else { Product::Valkey };
        }
        let (id, next) = match from {
            Some(from) => (from.id.clone(), (from.offset + 1).to_string()),
            None => (primary.log_id.as_deref().unwrap_or("?").to_owned(), "-1".to_owned()),
        };
        let stamp = from.and_then(|from| from.stamp).map(|stamp| stamp.to_string());
        let request = ["PSYNC", &id, &next].into_iter().chain(stamp.as_deref());
        send(&mut connection, &Vec::from_iter(request)).map_err(lost)?;
        Ok(Self {
            address: address.clone(),
            connection,
            options: options.clone(),
            product,
            id,
            is_log,
        })
    }

    pub(super) fn answer(&mut self) -> Result<Answer, Halt> {
        let input = self.connection.input();
        let mut read = || {
            while input.fill_buf()?.starts_with(b"\n") {
                input.consume(1);
            }
            Value::read(input)
        };
        let lost = |error| Halt::Lost(self.address.unreachable(&error).to_string());
        let reply = read().map_err(lost)?;
        if let Some(why) = reply.error().and_then(|error| error.strip_prefix("NOLOG ")) {
            return Ok(Answer::NoLog(escape_controls(why)));
        } else if let Some(error) = reply.error() {
            return Err(refusal(&self.address, error));
        }
        if self.product == Product::Valkey {
            send(&mut self.connection, &WITHDRAW_VERSION).map_err(lost)?;
        }
        let text = reply.lossy_text();
        parse_answer(&text, &self.id).ok_or_else(|| {
            let text = escape_controls(text);
            Halt::failed(format!(
                "{} gave an unexpected answer to PSYNC: {text:.100}",
                self.address
            ))
        })
    }

    /// Moves the source's bytes into `spool` until either has ended. `committed` is the target's offset.
    ///
    /// Acknowledgements are sent during a copy too, because a source that has sent a snapshot without a size starts its
    /// stream only after one.
    pub(super) fn receive(mut self, spool: &Spool, committed: &AtomicU64) {
        if let Err(error) = self.pump(spool, committed) {
            spool.end(&format!("lost the connection to {}: {error}", self.address));
        }
    }

    /// Fails if the primary is shutting down. It then asks for an acknowledgement, falls silent, and would wait for
    /// this tool until `shutdown-timeout`.
    fn check_not_shutting_down(&self) -> io::Result<()> {
        let info = Connection::open(&self.address, &self.options, false, SHUTDOWN_CHECK_TIMEOUT)
            .and_then(|mut connection| connection.call(&["INFO", "server"]));
        if info.is_ok_and(|info| info.info_field(SHUTDOWN_FIELD).is_some()) {
            return Err(io::Error::other("it is shutting down"));
        }
        Ok(())
    }

    fn pump(&mut self, spool: &Spool, committed: &AtomicU64) -> io::Result<()> {
        self.connection.set_timeout(TICK)?;
        let (mut buffer, mut held) = (vec![0; READ_SIZE], 0);
        let (mut heard, mut acknowledged) = (runtime::now(), None::<(u64, Instant)>);
        let (mut can_send, mut is_ack_requested) = (true, false);
        while spool.why_ended().is_none() {
            let offset = if self.product == Product::Quorate { committed.load(Relaxed) } else { 0 };
            // Each acknowledgement costs the source a turn, and only a backlog's offset is worth that.
            let is_new = |last| last != offset && !self.is_log;
            let silence_max = if self.is_log && offset > 0 { LOG_SILENCE_MAX } else { SILENCE_MAX };
            if can_send
                && acknowledged
                    .is_none_or(|(last, at)| is_new(last) || runtime::since(at) >= ACK_INTERVAL)
            {
                // After a failed write, the bytes that have arrived are still read.
                can_send =
                    send(&mut self.connection, &["REPLCONF", "ACK", &offset.to_string()]).is_ok();
                acknowledged = Some((offset, runtime::now()));
            }
            if is_ack_requested && runtime::since(heard) >= ACK_INTERVAL {
                is_ack_requested = false;
                self.check_not_shutting_down()?;
            }
            if held == 0 {
                match self.connection.input().read(&mut buffer) {
                    Ok(0) => return Err(closed()),
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(closed()),
                    Ok(size) => held = size,
                    Err(error) if !is_quiet(&error) => return Err(error),
                    Err(_) if !can_send => return Err(io::Error::other("it does not read")),
                    Err(_) if runtime::since(heard) >= silence_max => {
                        let seconds = silence_max.as_secs();
                        return Err(io::Error::other(format!("it sent nothing for {seconds} s")));
                    }
                    Err(_) => continue,
                }
            }
            heard = runtime::now();
            is_ack_requested |= buffer[..held].ends_with(ACK_REQUEST_END);
            if spool.push(&buffer[..held]) {
                held = 0;
            } else {
                runtime::sleep(TICK);
            }
        }
        Ok(())
    }
}

/// Waits until the stream of a quorate node has every write that its cluster has acknowledged, which is when the node
/// answers PSYNC. `id` and `offset` are a recent point in that stream.
pub(crate) fn await_acknowledged_writes(
    node: &Target,
    options: &ConnectOptions,
    id: &str,
    offset: u64,
) -> Result<(), Failure> {
    Link::request(
        &Primary::of_all_slots(node.clone()),
        options,
        Some(&Position::new(id.to_owned(), offset, 0)),
    )?
    .answer()?;
    Ok(())
}

fn closed() -> io::Error {
    io::Error::other("it closed the connection")
}

fn is_quiet(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::TimedOut | ErrorKind::WouldBlock)
}

fn send(connection: &mut Connection, words: &[&str]) -> io::Result<()> {
    let mut request = Vec::new();
    append_request(words, &mut request);
    connection.send(&request)
}

/// `requested` is the replication id in the request.
fn parse_answer(text: &str, requested: &str) -> Option<Answer> {
    let id = |id: &str| position::is_id(id).then(|| id.to_owned());
    match Vec::from_iter(text.split(' ')).as_slice() {
        ["CONTINUE"] => id(requested).map(Answer::Continue),
        ["CONTINUE", new] => id(requested).and_then(|_| id(new)).map(Answer::Continue),
        ["FULLRESYNC", new, offset] => {
            Some(Answer::Snapshot(Position::new(id(new)?, position::parse_offset(offset)?, 0)))
        }
        ["FULLRESYNC", new, offset, stamp] if *new == requested => {
            let at = Position::new(id(new)?, position::parse_offset(offset)?, 0);
            Some(Answer::Snapshot(Position { stamp: Some(Stamp::parse(stamp)?), ..at }))
        }
        _ => None,
    }
}

fn refusal(address: &Target, error: &str) -> Halt {
    let (code, error) = (error.split(' ').next().unwrap_or_default(), escape_controls(error));
    if TEMPORARY.contains(&code) {
        return Halt::Lost(format!("{address} can't be followed now: {error}"));
    }
    if code == "DIVERGED" {
        return Halt::needs_consent(&format!(
            "{address} has lost writes that the copy has, or has had a disaster recovery since"
        ));
    }
    if error.contains("has several shards") {
        return Halt::refused(format!(
            "{address} has several shards; give the address of a node's --cluster-port, which stands for all of them"
        ));
    }
    Halt::NoReplication(format!(
        "{address} does not let this tool replicate it: {error}\nThe user needs +psync and +replconf"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_continues_only_if_that_was_requested() {
        let (old, new) = ("a".repeat(40), "b".repeat(40));
        for (text, requested, answer) in [
            ("CONTINUE".to_owned(), old.as_str(), Some(Answer::Continue(old.clone()))),
            (format!("CONTINUE {new}"), &old, Some(Answer::Continue(new.clone()))),
            (format!("CONTINUE {new}"), "?", None),
            (
                format!("FULLRESYNC {new} 7"),
                "?",
                Some(Answer::Snapshot(Position::new(new.clone(), 7, 0))),
            ),
            (format!("FULLRESYNC {new} -1"), "?", None),
            ("FULLRESYNC a:b 7".to_owned(), "?", None),
        ] {
            assert_eq!(parse_answer(&text, requested), answer, "{text}");
        }
    }
}
