//! Sends the batches of one stream to one shard, each exactly once.
//!
//! A batch names the position that the shard must have, and the position that it has afterwards. Batches are pipelined,
//! and kept until they are answered. After any failure the shard's position shows which of them were applied, and the
//! others are sent again. An earlier attempt that is still under way does no harm: only one of the two can match.

use std::{collections::VecDeque, io, time::Instant};

use client::{BUSY_TIMEOUT, LeaderClient, Nodes, Value, append_request};
use tool::{output::escape_controls, runtime};

use super::{
    halt::Halt,
    status::{self, ShardStatus},
};

/// A batch is sent once it has this many bytes.
pub(super) const BATCH_SIZE: usize = 512 * 1024;
/// A larger batch is split into several arguments, because `proto-max-bulk-len` limits each.
const ARGUMENT_SIZE_MAX: usize = 2 * BATCH_SIZE;
/// Maximum bytes of unanswered batches, besides the last one.
const WINDOW_SIZE: usize = 8 * BATCH_SIZE;
/// Maximum number of unanswered batches.
const WINDOW: usize = 64;

pub(super) struct Writer<'a> {
    client: LeaderClient<'a>,
    shard: u64,
    /// One of the shard's slots, by which a request names the shard.
    slot: String,
    stream: String,
    /// The position that the shard is known to have reached.
    pub(super) confirmed: String,
    unanswered: VecDeque<Batch>,
    /// When the last batch was sent.
    sent_at: Instant,
    /// The commands of the next batch, and the database that they leave selected.
    commands: Vec<u8>,
    db: u8,
    /// Whether the commands go to the staging databases.
    pub(super) stages: bool,
    /// [`BATCH_SIZE`], or less for a target with little memory.
    pub(super) batch_size: usize,
}

struct Batch {
    request: Vec<u8>,
    /// The shard's position after this batch.
    position: String,
}

impl<'a> Writer<'a> {
    pub(super) fn new(nodes: &'a Nodes, shard: &ShardStatus, stream: &str) -> Self {
        Self {
            client: LeaderClient::new(nodes),
            shard: shard.id,
            slot: shard.slots[0].0.to_string(),
            stream: stream.to_owned(),
            confirmed: shard.position(stream).to_owned(),
            unanswered: VecDeque::new(),
            sent_at: runtime::now(),
            commands: Vec::new(),
            db: 0,
            stages: false,
            batch_size: BATCH_SIZE,
        }
    }

    /// Goes on with the visible databases, after a copy has given `stream` this position.
    pub(super) fn continue_at(&mut self, stream: &str, position: &str) {
        (self.stream, self.confirmed, self.stages) =
            (stream.to_owned(), position.to_owned(), false);
    }

    /// Returns the next batch, to append commands that run in this database.
    pub(super) fn commands_in(&mut self, db: u8) -> &mut Vec<u8> {
        if self.stages && self.commands.is_empty() {
            append_request(&["FOLLOW", "STAGE"], &mut self.commands);
        }
        if db != self.db {
            append_request(&["SELECT", &db.to_string()], &mut self.commands);
            self.db = db;
        }
        &mut self.commands
    }

    pub(super) const fn is_full(&self) -> bool {
        self.commands.len() >= self.batch_size
    }

    /// Sends the next batch, which leads to `position`. It waits only if too many batches are unanswered.
    pub(super) fn send(&mut self, position: &str) -> Result<(), Halt> {
        let expected = self.unanswered.back().map_or(&self.confirmed, |last| &last.position);
        if expected == position {
            debug_assert!(self.commands.is_empty(), "commands advance the position");
            return Ok(());
        }
        let head = ["FOLLOW", "APPLY", &self.slot, &self.stream, expected, position];
        let words =
            head.into_iter().map(str::as_bytes).chain(self.commands.chunks(ARGUMENT_SIZE_MAX));
        let mut request = Vec::with_capacity(self.commands.len() + 1024);
        append_request(&Vec::from_iter(words), &mut request);
        self.commands.clear();
        self.commands.shrink_to(ARGUMENT_SIZE_MAX);
        self.db = 0;
        let size = |batches: &VecDeque<Batch>| {
            batches.iter().map(|batch| batch.request.len()).sum::<usize>()
        };
        while self.unanswered.len() >= WINDOW || size(&self.unanswered) > WINDOW_SIZE {
            self.receive()?;
        }
        let sent = self.client.connection().and_then(|connection| connection.send(&request));
        self.unanswered.push_back(Batch { request, position: position.to_owned() });
        self.sent_at = runtime::now();
        sent.or_else(|error| self.recover(error))
    }

    /// Sends the next batch, and waits until it is committed.
    pub(super) fn commit(&mut self, position: &str) -> Result<(), Halt> {
        self.send(position)?;
        self.finish()
    }

    /// Waits until all batches that were sent are committed.
    pub(super) fn finish(&mut self) -> Result<(), Halt> {
        // If the writer of another shard has just waited in vain for the same node, this one does not wait again.
        if !self.unanswered.is_empty() && runtime::since(self.sent_at) >= BUSY_TIMEOUT {
            self.recover(io::ErrorKind::TimedOut.into())?;
        }
        while !self.unanswered.is_empty() {
            self.receive()?;
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<(), Halt> {
        match self.client.read_reply() {
            Ok(Value::Error(error)) if error.starts_with("POSITION") => {
                self.recover(io::Error::other(escape_controls(error)))
            }
            Ok(Value::Error(error)) => {
                // The later batches fail too.
                self.unanswered.clear();
                Err(self.refusal(&error))
            }
            Ok(_) => self.confirm_oldest(),
            Err(error) => self.recover(error),
        }
    }

    fn refusal(&self, error: &str) -> Halt {
        let (nodes, shown) = (&self.client.nodes.addresses, escape_controls(error));
        let text = format!("{nodes} refused a batch of the source's data: {shown}");
        match error.split(' ').next() {
            Some("CONFLICT") => Halt::Overtaken,
            Some("NOTFOLLOWING") => Halt::Ended,
            Some("OOM") => Halt::Full(text),
            _ => Halt::failed(text),
        }
    }

    fn confirm_oldest(&mut self) -> Result<(), Halt> {
        self.confirmed = self.unanswered.pop_front().ok_or(Halt::Overtaken)?.position;
        self.client.note_success();
        Ok(())
    }

    /// Connects again, and repeats the batches that the shard has not applied.
    fn recover(&mut self, mut error: io::Error) -> Result<(), Halt> {
        loop {
            self.client.back_off(&error)?;
            let shard =
                status::fetch(&mut self.client)?.into_iter().find(|shard| shard.id == self.shard);
            let shard = shard.filter(|shard| shard.source.is_some()).ok_or(Halt::Ended)?;
            while self.confirmed != shard.position(&self.stream) {
                self.confirm_oldest()?;
            }
            let resent = self.client.connection().and_then(|connection| {
                self.unanswered.iter().try_for_each(|batch| connection.send(&batch.request))
            });
            match resent {
                Ok(()) => return Ok(()),
                Err(next) => error = next,
            }
        }
    }
}
