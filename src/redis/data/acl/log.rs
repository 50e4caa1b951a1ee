//! The log of denied requests, for ACL LOG and INFO. Repeats of a denial share one entry, so that a client can't push
//! other entries out by retrying.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use super::selector::Denied;
use base::{proto::reply::ReplyWriter, time::Millis};

/// Maximum number of entries, even if `acllog-max-len` is higher. An entry takes up to 1 KiB.
pub(super) const LOG_MAX: usize = 10_000;
/// A denial is merged into an equal entry that was last updated at most this long ago.
const SAME_WITHIN: Millis = Millis(60_000);
/// Number of most recent entries that a new denial is compared with.
const COMPARED_MAX: usize = 10;
/// Keys and names are truncated to this many bytes.
const SHOWN_MAX: usize = 128;

/// Where a request was denied: at top level (`Alone`), in a script, or in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    Alone,
    Script,
    Transaction,
}

/// What was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Channel,
    Command,
    Database,
    Key,
    Login,
}

impl Reason {
    const fn name(self) -> &'static str {
        match self {
            Self::Channel => "channel",
            Self::Command => "command",
            Self::Database => "database",
            Self::Key => "key",
            Self::Login => "auth",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    pub reason: Reason,
    pub context: Context,
    /// The command, key or channel that was denied.
    pub object: Vec<u8>,
    pub user: Vec<u8>,
}

impl Denial {
    #[must_use]
    pub fn new(denied: Denied<'_>, context: Context, command: &str, user: &[u8]) -> Self {
        let (reason, object) = match denied {
            Denied::Channel(_, name) => (Reason::Channel, name),
            Denied::Command => (Reason::Command, command.as_bytes()),
            Denied::Database => (Reason::Database, command.as_bytes()),
            Denied::Key(_, key) => (Reason::Key, key),
        };
        Self { reason, context, object: shown(object), user: shown(user) }
    }

    /// Returns the denial for a failed login.
    #[must_use]
    pub fn login(command: &str, user: &[u8]) -> Self {
        let object = command.to_ascii_uppercase().into_bytes();
        Self { reason: Reason::Login, context: Context::Alone, object, user: shown(user) }
    }
}

fn shown(name: &[u8]) -> Vec<u8> {
    name.get(..SHOWN_MAX).unwrap_or(name).to_vec()
}

#[derive(Clone, Debug)]
struct Entry {
    id: u64,
    denial: Denial,
    count: u64,
    /// When the denial first occurred, in Unix milliseconds.
    first_ms: u64,
    last_ms: u64,
    /// The connection, as CLIENT LIST shows it.
    client: String,
}

#[derive(Clone, Debug, Default)]
pub struct AclLog {
    /// The entries, newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
    /// Number of denials, indexed by `Reason`.
    counts: [u64; 5],
}

/// Hashes nothing: the ACL log does not count as part of a node's state.
impl Hash for AclLog {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl AclLog {
    /// Counts a denial and adds it to the log, which keeps at most `max` entries.
    pub fn note(&mut self, wall_ms: u64, denial: Denial, client: String, max: usize) {
        if let Some(count) = self.counts.get_mut(denial.reason as usize) {
            *count += 1;
        }
        let same = |entry: &Entry| {
            entry.denial == denial && wall_ms.saturating_sub(entry.last_ms) <= SAME_WITHIN.0
        };
        let stored = self.entries.iter().take(COMPARED_MAX).position(same);
        if let Some(mut entry) = stored.and_then(|at| self.entries.remove(at)) {
            (entry.count, entry.last_ms, entry.client) = (entry.count + 1, wall_ms, client);
            return self.entries.push_front(entry);
        }
        if max == 0 {
            return;
        }
        let (id, first_ms) = (self.next_id, wall_ms);
        self.next_id += 1;
        self.entries.push_front(Entry { id, denial, count: 1, first_ms, last_ms: wall_ms, client });
        self.entries.truncate(max.min(LOG_MAX));
    }

    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Returns the denial counters for INFO, as (reason, count).
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let reasons =
            [Reason::Login, Reason::Command, Reason::Key, Reason::Channel, Reason::Database];
        reasons.into_iter().map(|reason| {
            let name = if reason == Reason::Command { "cmd" } else { reason.name() };
            (name, self.counts.get(reason as usize).copied().unwrap_or(0))
        })
    }

    /// Answers ACL LOG with the latest `count` entries.
    pub fn show(&self, wall_ms: u64, count: usize, reply: &mut ReplyWriter<'_>) {
        reply.array(count.min(self.entries.len()));
        for entry in self.entries.iter().take(count) {
            let Entry { id, denial, count, first_ms, last_ms, client } = entry;
            let context = match denial.context {
                Context::Alone => "toplevel",
                Context::Script => "lua",
                Context::Transaction => "multi",
            };
            let age = wall_ms.saturating_sub(*last_ms) as f64 / 1000.0;
            reply.map(10);
            let texts: [(&str, &[u8]); 4] = [
                ("reason", denial.reason.name().as_bytes()),
                ("context", context.as_bytes()),
                ("object", &denial.object),
                ("username", &denial.user),
            ];
            number("count", *count, reply);
            for (name, text) in texts {
                reply.bulk(name.as_bytes());
                reply.bulk(text);
            }
            reply.bulk(b"age-seconds");
            reply.double(age.to_string().as_bytes());
            reply.bulk(b"client-info");
            reply.bulk(client.trim_end().as_bytes());
            number("entry-id", *id, reply);
            number("timestamp-created", *first_ms, reply);
            number("timestamp-last-updated", *last_ms, reply);
        }
    }
}

fn number(name: &str, number: u64, reply: &mut ReplyWriter<'_>) {
    reply.bulk(name.as_bytes());
    reply.integer(number as i64);
}
