//! A client that pipelines SETs. It has at most a window of requests without replies, so that both sides can't
//! wait for each other with full buffers.

use std::{collections::VecDeque, io, time::Duration};

use super::{
    destination::Destination,
    failure::Failure,
    output::{KEY_SHOWN_MAX, plain, shown_key},
    resp::{Access, Connection, Target, Targets, Value, append_request},
};

/// The most requests without a reply.
const WINDOW: usize = 1024;
/// Requests are sent when they have this many bytes.
const SEND_SIZE: usize = 64 * 1024;
/// How long a node may take to answer or to read.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Refusals beyond this many are only counted.
const REFUSALS_MAX: usize = 10;
/// Errors that are about the cluster and not the key. After a window of them in a row it is no use to go on.
const UNAVAILABLE: [&str; 5] = ["INDOUBT", "LOADING", "MISCONF", "NOREPLICAS", "OOM"];

pub(super) struct Pipeline {
    /// The one of the list that it writes to.
    pub(super) node: Target,
    connection: Connection,
    out: Vec<u8>,
    waiting: VecDeque<Asked>,
    db: Destination,
    unavailable_in_a_row: usize,
    /// The position of the last SET that was acknowledged before any was refused.
    pub(super) acknowledged: u64,
    /// SETs that were acknowledged.
    pub(super) written: u64,
    /// SETs that were answered with an error.
    pub(super) refused: u64,
    /// The first of those, for people.
    pub(super) refusals: Vec<String>,
}

struct Asked {
    position: u64,
    /// Enough of it for a message.
    key: Vec<u8>,
}

impl Pipeline {
    pub(super) fn connect(targets: &Targets, access: &Access) -> Result<Self, Failure> {
        let (node, connection) = targets.enter(access, TIMEOUT)?;
        Ok(Self {
            node,
            connection,
            out: Vec::new(),
            waiting: VecDeque::new(),
            db: Destination::STRONG,
            unavailable_in_a_row: 0,
            acknowledged: 0,
            written: 0,
            refused: 0,
            refusals: Vec::new(),
        })
    }

    /// Sets a key. The request may be sent later.
    pub(super) fn set(
        &mut self,
        position: u64,
        db: Destination,
        key: &[u8],
        value: &[u8],
        expires_at_ms: Option<u64>,
    ) -> io::Result<()> {
        self.select(db)?;
        let asked = Asked { position, key: key.get(..=KEY_SHOWN_MAX).unwrap_or(key).to_vec() };
        match expires_at_ms {
            Some(deadline) => {
                let deadline = deadline.to_string();
                self.ask(&[b"SET", key, value, b"PXAT", deadline.as_bytes()], asked)
            }
            None => self.ask(&[b"SET", key, value], asked),
        }
    }

    /// Sends the rest and waits for all replies.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.send()?;
        while !self.waiting.is_empty() {
            self.read_reply()?;
        }
        Ok(())
    }

    /// The number of SETs without a reply.
    pub(super) fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// Whether the node says that a key does not exist.
    pub(super) fn lacks(&mut self, db: Destination, key: &[u8]) -> io::Result<bool> {
        self.select(db)?;
        self.finish()?;
        Ok(self.connection.ask(&[b"EXISTS", key])? == Value::Integer(0))
    }

    /// Not pipelined: if it is refused, the requests behind it would go to the wrong database.
    fn select(&mut self, db: Destination) -> io::Result<()> {
        if db != self.db {
            self.finish()?;
            let number = db.number().to_string();
            if let Some(error) = self.connection.ask(&["SELECT", &number])?.error() {
                return Err(io::Error::other(format!("SELECT {number}: {}", plain(error))));
            }
            self.db = db;
        }
        Ok(())
    }

    fn ask(&mut self, args: &[&[u8]], asked: Asked) -> io::Result<()> {
        append_request(args, &mut self.out);
        self.waiting.push_back(asked);
        if self.out.len() >= SEND_SIZE {
            self.send()?;
        }
        if self.waiting.len() >= WINDOW {
            self.send()?;
            // Half of the window stays, so that the node always has something to do.
            while self.waiting.len() > WINDOW / 2 {
                self.read_reply()?;
            }
        }
        Ok(())
    }

    fn send(&mut self) -> io::Result<()> {
        self.connection.send(&self.out)?;
        self.out.clear();
        Ok(())
    }

    fn read_reply(&mut self) -> io::Result<()> {
        let reply = self.connection.answer()?;
        let error = match &reply {
            Value::Simple(_) => None,
            Value::Error(error) => Some(error.escape_debug().to_string()),
            other => Some(format!("unexpected reply {other:?}")),
        };
        let asked = self.waiting.pop_front();
        let asked = asked.ok_or_else(|| io::Error::other("a reply without a request"))?;
        if let Some(error) = error {
            return self.refuse(&asked.key, error);
        }
        self.written += 1;
        self.unavailable_in_a_row = 0;
        if self.refused == 0 {
            self.acknowledged = asked.position;
        }
        Ok(())
    }

    fn refuse(&mut self, key: &[u8], error: String) -> io::Result<()> {
        self.refused += 1;
        if self.refusals.len() < REFUSALS_MAX {
            let (db, key) = (self.db.number(), shown_key(key));
            self.refusals.push(format!("database {db}, key {key}: {error}"));
        }
        self.unavailable_in_a_row +=
            usize::from(UNAVAILABLE.iter().any(|code| error.starts_with(code)));
        if self.unavailable_in_a_row > WINDOW { Err(io::Error::other(error)) } else { Ok(()) }
    }
}
