//! A Redis replica that follows a node with PSYNC. It keeps only strings, and ignores the commands on collections.
//! Between two connections as a replica it may ask for a one-time dump.

use super::net::EndId;
use crate::oracle::redis_replica::{DumpAnswer, StringKeys, Write};
use base::proto::append_header;
use data::rdb::{Reader, Value};

const MARK_SIZE: usize = 40;
const HAS_WEAKER_KEYS: &str = "-ERR an RDB snapshot would lack the keys of the weaker databases";

#[derive(Debug, Default)]
pub(super) struct RedisReplica {
    /// The node that the replica follows, or tries next.
    pub(super) node: usize,
    pub(super) end: Option<EndId>,
    /// When the replica last connected or received something.
    pub(super) heard_us: u64,
    pub(super) unsent: Vec<u8>,
    pub(super) keys: StringKeys,
    /// When the replica last asked for a dump. It follows no node until that has a [`DumpAnswer`].
    pub(super) wants_dump_us: Option<u64>,
    received: Vec<u8>,
    phase: Phase,
    /// The replication ID, and the offset up to which `keys` has the stream.
    position: Option<(String, u64)>,
    db: u8,
}

#[derive(Debug, Default)]
enum Phase {
    /// Waits for the replies to REPLCONF and PSYNC.
    #[default]
    Handshake,
    /// Waits for the snapshot at this position.
    Snapshot(String, u64),
    Stream,
    /// Waits for a one-time dump.
    Dump,
}

/// Why a replica closes its connection.
#[derive(Debug)]
pub(super) enum Ending {
    Refused,
    /// A request for a dump has its final answer.
    Answered(DumpAnswer),
    /// The node has sent something that no Redis would.
    Wrong(String),
}

type Command = Vec<Vec<u8>>;

impl RedisReplica {
    pub(super) fn new(node: usize) -> Self {
        Self { node, ..Self::default() }
    }

    /// Starts the handshake on a new connection. With `takes_mark` the replica announces `capa eof`.
    pub(super) fn greet(&mut self, takes_mark: bool) {
        (self.received, self.unsent, self.phase) = Default::default();
        let (id, next) =
            self.position.clone().map_or_else(|| ("?".into(), -1), |(id, at)| (id, at as i64 + 1));
        self.send(&["REPLCONF", "capa", if takes_mark { "eof" } else { "psync2" }]);
        self.send(&["PSYNC", &id, &next.to_string()]);
    }

    /// Asks for a dump on a new connection, with SYNC or else with `REPLCONF rdb-only` and PSYNC.
    pub(super) fn ask_for_dump(&mut self, takes_mark: bool, uses_sync: bool) {
        (self.received, self.unsent, self.phase) = (Vec::new(), Vec::new(), Phase::Dump);
        self.send(&["REPLCONF", "capa", if takes_mark { "eof" } else { "psync2" }]);
        if uses_sync {
            self.send(&["SYNC"]);
        } else {
            self.send(&["REPLCONF", "rdb-only", "1"]);
            self.send(&["PSYNC", "?", "-1"]);
        }
    }

    pub(super) const fn is_online(&self) -> bool {
        self.end.is_some() && matches!(self.phase, Phase::Stream)
    }

    pub(super) fn acknowledge(&mut self) {
        if let (true, Some((_, offset))) =
            (self.is_online() && self.unsent.is_empty(), &self.position)
        {
            self.send(&["REPLCONF", "ACK", &offset.to_string()]);
        }
    }

    /// Handles bytes from the node. Returns the SETs that it has applied from the stream.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Result<Vec<Write>, Ending> {
        let (mut received, mut writes) = (std::mem::take(&mut self.received), Vec::new());
        received.extend(bytes);
        let mut rest = &received[..];
        while let Some(after) = match self.phase {
            Phase::Stream => self.take_commands(rest, &mut writes)?,
            _ if rest.first() == Some(&b'\n') => Some(&rest[1..]),
            Phase::Handshake | Phase::Snapshot(..) | Phase::Dump => self.take_reply(rest)?,
        } {
            rest = after;
        }
        self.received = rest.to_vec();
        Ok(writes)
    }

    /// Handles a reply of the handshake, or the snapshot. Returns what follows it, or `None` if it is incomplete.
    fn take_reply<'b>(&mut self, bytes: &'b [u8]) -> Result<Option<&'b [u8]>, Ending> {
        let Some((head, rest)) = line(bytes) else { return Ok(None) };
        let wrong = || Ending::Wrong(format!("the line {head}"));
        match (&self.phase, &head.split(' ').collect::<Vec<_>>()[..]) {
            (Phase::Dump, _) if head.starts_with(HAS_WEAKER_KEYS) => {
                return Err(Ending::Answered(DumpAnswer::HasWeakerKeys));
            }
            _ if head.starts_with('-') => return Err(Ending::Refused),
            (Phase::Handshake | Phase::Dump, ["+OK"]) | (Phase::Dump, ["+FULLRESYNC", ..]) => {}
            (Phase::Handshake, ["+CONTINUE", ..]) => self.phase = Phase::Stream,
            (Phase::Handshake, ["+FULLRESYNC", id, offset]) => {
                self.phase = Phase::Snapshot((*id).into(), offset.parse().map_err(|_| wrong())?);
            }
            (Phase::Snapshot(..) | Phase::Dump, [size]) => {
                // Like Redis, the replica looks for the mark only at the end of what it has received.
                let split = match size.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_SIZE)
                {
                    Some(mark) => rest.strip_suffix(mark.as_bytes()).map(|file| (file, &[][..])),
                    None => rest.split_at_checked(count('$', size).ok_or_else(wrong)?),
                };
                let Some((file, rest)) = split else { return Ok(None) };
                let keys = load(file).map_err(|error| Ending::Wrong(error.to_string()))?;
                let Phase::Snapshot(id, offset) = &self.phase else {
                    return Err(Ending::Answered(DumpAnswer::Served));
                };
                (self.position, self.keys) = (Some((id.clone(), *offset)), keys);
                (self.phase, self.db) = (Phase::Stream, 0);
                self.acknowledge();
                return Ok(Some(rest));
            }
            _ => return Err(wrong()),
        }
        Ok(Some(rest))
    }

    /// Applies a command, or a whole transaction. Returns what follows it, or `None` if it is incomplete.
    fn take_commands<'b>(
        &mut self,
        bytes: &'b [u8],
        writes: &mut Vec<Write>,
    ) -> Result<Option<&'b [u8]>, Ending> {
        let (mut commands, mut rest) = (Vec::<Command>::new(), bytes);
        let is_open = |all: &[Command]| all[0][0] == b"MULTI" && all[all.len() - 1][0] != b"EXEC";
        while commands.is_empty() || is_open(&commands) {
            let Some((next, after)) = command(rest)? else { return Ok(None) };
            commands.push(next);
            rest = after;
        }
        for command in commands {
            let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            let wrong = || Ending::Wrong(words.join(&b' ').escape_ascii().to_string());
            self.apply(&words, writes).ok_or_else(wrong)?;
        }
        self.position.iter_mut().for_each(|(_, at)| *at += (bytes.len() - rest.len()) as u64);
        Ok(Some(rest))
    }

    /// Returns `None` if a number in the command is invalid.
    fn apply(&mut self, words: &[&[u8]], writes: &mut Vec<Write>) -> Option<()> {
        let (db, keys) = (self.db, &mut self.keys);
        let own = |key: &[u8]| (db, key.to_vec());
        match *words {
            [b"APPEND", key, b""] => _ = keys.entry(own(key)).or_default(),
            [b"BITFIELD", key, _, _, [b'#', last @ ..], _] => {
                splice(&mut keys.entry(own(key)).or_default().0, number::<usize>(last)? + 1, b"");
            }
            [b"COPY", from, to, _, other, _] => {
                let copy = keys.get(&own(from)).cloned();
                replace(keys, (number(other)?, to.to_vec()), copy);
            }
            [b"DEL", key] => _ = keys.remove(&own(key)),
            [b"FLUSHDB", ..] => keys.retain(|(of, _), _| *of != db),
            [b"MOVE", key, other] => {
                let moved = keys.remove(&own(key));
                replace(keys, (number(other)?, key.to_vec()), moved);
            }
            [b"PERSIST", key] => _ = keys.entry(own(key)).and_modify(|held| held.1 = None),
            [b"PEXPIREAT", key, at_ms] => {
                let at_ms = number(at_ms)?;
                keys.entry(own(key)).and_modify(|held| held.1 = Some(at_ms));
            }
            [b"RENAME", from, to] => {
                let moved = keys.remove(&own(from));
                replace(keys, own(to), moved);
            }
            [b"SELECT", db] => self.db = number(db)?,
            [b"SET", key, value, ref expiry @ ..] => {
                let at_ms = if let [_, at_ms] = expiry { Some(number(at_ms)?) } else { None };
                keys.insert(own(key), (value.to_vec(), at_ms));
                writes.push((own(key), value.to_vec()));
            }
            [b"SETRANGE", key, offset, bytes] => {
                splice(&mut keys.entry(own(key)).or_default().0, number(offset)?, bytes);
            }
            [b"SWAPDB", one, other] => {
                let (one, other): (u8, u8) = (number(one)?, number(other)?);
                let swapped = |db| {
                    if db == one {
                        other
                    } else if db == other {
                        one
                    } else {
                        db
                    }
                };
                let all = std::mem::take(keys).into_iter();
                *keys = all.map(|((db, key), held)| ((swapped(db), key), held)).collect();
            }
            _ => {}
        }
        Some(())
    }

    fn send(&mut self, words: &[&str]) {
        append_header(b'*', words.len() as u64, &mut self.unsent);
        for word in words {
            self.unsent.extend(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
    }
}

pub(super) fn load(file: &[u8]) -> std::io::Result<StringKeys> {
    let (mut reader, mut keys) = (Reader::new(file)?, StringKeys::new());
    while let Some(key) = reader.next_key()? {
        if let Ok(Value::String(value)) = key.content
            && keys.insert((key.db as u8, key.name.to_vec()), (value, key.expires_at_ms)).is_some()
        {
            return Err(std::io::Error::other("a snapshot that has a key twice"));
        }
    }
    Ok(keys)
}

/// Stores a string. `None` stands for a collection.
fn replace(keys: &mut StringKeys, key: (u8, Vec<u8>), held: Option<(Vec<u8>, Option<u64>)>) {
    match held {
        Some(held) => keys.insert(key, held),
        None => keys.remove(&key),
    };
}

fn splice(value: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    value.resize(value.len().max(offset + bytes.len()), 0);
    value[offset..offset + bytes.len()].copy_from_slice(bytes);
}

/// Splits off the first command. Returns `None` if it is incomplete.
fn command(bytes: &[u8]) -> Result<Option<(Command, &[u8])>, Ending> {
    let counted = |mark, head: &str| {
        count(mark, head).ok_or_else(|| Ending::Wrong(format!("the line {head} in the stream")))
    };
    let Some((head, mut rest)) = line(bytes) else { return Ok(None) };
    let mut words = Vec::new();
    for _ in 0..counted('*', &head)? {
        let Some((head, after)) = line(rest) else { return Ok(None) };
        let size = counted('$', &head)?;
        let Some((word, after)) = after.split_at_checked(size + 2) else { return Ok(None) };
        words.push(word[..size].to_vec());
        rest = after;
    }
    Ok(Some((words, rest)))
}

fn line(bytes: &[u8]) -> Option<(String, &[u8])> {
    let size = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    Some((String::from_utf8_lossy(&bytes[..size]).into_owned(), &bytes[size + 2..]))
}

fn count(mark: char, head: &str) -> Option<usize> {
    head.strip_prefix(mark)?.parse().ok()
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}
