//! Compares the lost keys with those of the cluster, and writes them back.
//!
//! Every write is conditional, and a key appears in one step. So a client's write always wins, and a run that is killed
//! leaves at most a temporary key, which the next run removes.

use std::{io, slice};

use client::{
    Remote, Value as Reply, append_request, elements,
    loader::{CHECKED_KEYS_MAX, Content, Destination, Loader},
};
use data::{
    rdb::{Stream, Value},
    store::strong::StrongDb,
};
use tool::{
    Failure,
    output::{display_key, escape_controls, now_ms},
};

use super::{
    lost::{Lost, LostKey, load},
    outcome::{Outcome, Tallies},
    rewritten::{Rewritten, includes},
};

/// A batch of keys ends once their values have this many bytes.
const BATCH_SIZE: usize = 1024 * 1024;

pub(super) struct Writer {
    /// The connection that reads the present keys.
    pub(super) remote: Remote,
    /// `None` for a preview.
    pub(super) loader: Option<Loader>,
    pub(super) overwrites: bool,
    /// Whether missing keys too are written in the way that the history lists as `restored`.
    pub(super) marks_all: bool,
    pub(super) tallies: Tallies,
    pub(super) rewritten: Rewritten,
}

impl Writer {
    pub(super) fn run(mut self, lost: &mut Lost) -> Result<(Tallies, Rewritten), Failure> {
        let (mut batch, mut size) = (Vec::<LostKey>::new(), 0);
        let read = lost.each(&mut |key| {
            let is_elsewhere = batch.first().is_some_and(|first| first.db != key.db);
            if is_elsewhere || batch.len() >= CHECKED_KEYS_MAX || size >= BATCH_SIZE {
                self.take(&std::mem::take(&mut batch))?;
                size = 0;
            }
            size +=
                key.key.len() + if key.earlier.is_some() { BATCH_SIZE } else { key.value.size() };
            batch.push(key);
            Ok(())
        });
        let read = read.and_then(|()| self.take(&batch));
        match &mut self.loader {
            Some(loader) => loader.finish(read)?,
            None => read?,
        }
        self.count_overtaken();
        Ok((self.tallies, self.rewritten))
    }

    /// Handles some keys of one database.
    fn take(&mut self, batch: &[LostKey]) -> Result<(), Failure> {
        let Some(first) = batch.first() else { return Ok(()) };
        self.remote.call(&["SELECT", &first.db.number().to_string()])?;
        let versions = self.ask("VERSION", batch.iter(), |_, reply| reply)?;
        let present = batch
            .iter()
            .zip(&versions)
            .filter(|(_, version)| **version != Reply::Null)
            .map(|(key, _)| key);
        let values =
            self.ask("DUMP", present.clone().filter(|key| key.earlier.is_none()), |key, reply| {
                let Some(value) = reply.text().and_then(load) else { return (false, false) };
                let is_equal = are_equal(&value, &key.value);
                (is_equal, is_equal || includes(&value, &key.value))
            })?;
        let expiries = self.ask("PEXPIRETIME", present, |key, reply| {
            reply == Reply::Integer(key.expires_at_ms.map_or(-1, |at_ms| at_ms as i64))
        })?;
        let (mut values, mut expiries) = (values.into_iter(), expiries.into_iter());
        for (key, version) in batch.iter().zip(&versions) {
            let present = match key.earlier {
                _ if *version == Reply::Null => None,
                Some(_) => Some(self.has_parts(key).map(|is_equal| (is_equal, is_equal))?)
                    .zip(expiries.next()),
                None => values.next().zip(expiries.next()),
            };
            let ((is_equal, has_content), has_expiry) = present.unwrap_or_default();
            let is_same = is_equal && has_expiry;
            let outcome =
                if is_same { Outcome::AlreadyBack } else { self.decide(key, version.text()) };
            // A collection also vanishes with its last element, but a string only if a client wants all of it gone.
            if outcome == Outcome::WrittenSince && !has_content
                || outcome == Outcome::DeletedSince && key.value.kind().is_some()
            {
                self.rewritten.add(key.db, &key.key, Some(&key.value));
            }
            self.tallies.count(outcome, key.db, &key.key);
            self.write(key, outcome, version)?;
        }
        self.count_overtaken();
        Ok(())
    }

    /// Whether the present key has the elements of a large list or stream, and no others.
    fn has_parts(&mut self, lost: &LostKey) -> Result<bool, Failure> {
        let mut ask = |words: &[&[u8]]| self.remote.run(|connection| connection.call(words));
        let length: &[u8] = if matches!(lost.value, Value::List(_)) { b"LLEN" } else { b"XLEN" };
        let mut is_equal =
            ask(&[length, &lost.key])? == Reply::Integer(lost.parted().count() as i64);
        let mut rank = 0;
        lost.parted().each(|part| {
            let (command, range, wanted): (&[u8], _, Vec<&[u8]>) = match part {
                _ if !is_equal || part.count() == 0 => return Ok::<(), Failure>(()),
                Value::List(all) => {
                    let first = rank;
                    rank += all.len();
                    (
                        b"LRANGE",
                        [first, rank - 1].map(|rank| rank.to_string()),
                        all.iter().collect(),
                    )
                }
                Value::Stream(stream) => {
                    let ends = [0, part.count() - 1].map(|at| stream.entries[at].0);
                    (
                        b"XRANGE",
                        ends.map(|(ms, number)| format!("{ms}-{number}")),
                        stream.fields.iter().collect(),
                    )
                }
                _ => return Ok(()),
            };
            let reply = ask(&[command, &lost.key, range[0].as_bytes(), range[1].as_bytes()])?;
            // An entry of a stream is its ID and its fields.
            let found = elements(&reply).iter().flat_map(|one| {
                elements(one).get(1).map_or_else(|| slice::from_ref(one), elements)
            });
            is_equal = found.map(Reply::text).eq(wanted.into_iter().map(Some));
            Ok(())
        })?;
        Ok(is_equal)
    }

    /// `version` is that of the present key, if there is one.
    fn decide(&self, key: &LostKey, version: Option<&[u8]>) -> Outcome {
        let by_incident = key.version.map(|version| format!("{:032x}", version.to_bits()));
        match version {
            _ if key.value.ends_at_ms(key.expires_at_ms).is_some_and(|end| end <= now_ms()) => {
                Outcome::Expired
            }
            _ if self.overwrites => Outcome::Restored,
            None if key.is_used => Outcome::DeletedSince,
            Some(_) if version != by_incident.as_ref().map(String::as_bytes) => {
                Outcome::WrittenSince
            }
            None | Some(_) => Outcome::Restored,
        }
    }

    fn write(&mut self, lost: &LostKey, outcome: Outcome, version: &Reply) -> Result<(), Failure> {
        let Some(loader) = &mut self.loader else { return Ok(()) };
        let (LostKey { key, value, expires_at_ms, .. }, db) =
            (lost, Destination::Numbered(lost.db.number()));
        let is_marked = self.marks_all || lost.version.is_some();
        let content = match value {
            Value::String(bytes) => Content::String(bytes),
            _ => Content::Collection(lost.parted()),
        };
        if outcome == Outcome::Restored && !is_marked && *version == Reply::Null {
            return loader.set(db, key, content, *expires_at_ms);
        }
        loader.advance();
        if is_marked || content.is_large() {
            loader.pipeline.remove_incomplete(db, key)?;
        }
        if outcome == Outcome::Restored
            && !loader.pipeline.replace(db, key, version, lost.parted(), *expires_at_ms)?
        {
            self.tallies.on_overtaken(lost.db, key);
            self.rewritten.add(lost.db, key, Some(value));
        }
        Ok(())
    }

    fn count_overtaken(&mut self) {
        let kept = self.loader.as_mut().and_then(|loader| loader.pipeline.kept_keys.as_mut());
        for (db, key) in kept.map(std::mem::take).unwrap_or_default() {
            let db = db.number().parse().ok().and_then(StrongDb::new).unwrap_or_default();
            self.tallies.on_overtaken(db, &key);
            self.rewritten.add(db, &key, None);
        }
    }

    /// Pipelines a command for each key, and converts the replies one at a time.
    fn ask<'k, T>(
        &mut self,
        command: &str,
        keys: impl Iterator<Item = &'k LostKey> + Clone,
        convert: impl Fn(&LostKey, Reply) -> T,
    ) -> Result<Vec<T>, Failure> {
        let mut requests = Vec::new();
        keys.clone().for_each(|key| append_request(&[command.as_bytes(), &key.key], &mut requests));
        self.remote.run(|connection| {
            connection.send(&requests)?;
            let read = |key: &LostKey| match connection.read_reply_of_any_size()? {
                // A value that is too large for DUMP counts as different.
                Reply::Error(error)
                    if command != "DUMP"
                        || !["ERR", "OOM"].iter().any(|code| error.starts_with(code)) =>
                {
                    let (key, error) = (display_key(&key.key), escape_controls(error));
                    Err(io::Error::other(format!("{command} \"{key}\": {error}")))
                }
                reply => Ok(convert(key, reply)),
            };
            keys.map(read).collect()
        })
    }
}

/// Compares two values, except for the order of sets and hashes, and the consumer groups of streams.
fn are_equal(one: &Value, other: &Value) -> bool {
    fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
        let mut all = Vec::from_iter(items);
        all.sort_unstable();
        all
    }
    match (one, other) {
        (Value::Hash(one, ends), Value::Hash(other, other_ends)) => {
            sorted(one.pairs(0..one.len()).zip(ends.iter()))
                == sorted(other.pairs(0..other.len()).zip(other_ends.iter()))
        }
        (Value::Set(one), Value::Set(other)) => sorted(one.iter()) == sorted(other.iter()),
        (Value::Stream(one), Value::Stream(other)) => {
            let Stream { entries, fields, last, groups, .. } = &**one;
            (entries, fields, last, groups.len())
                == (&other.entries, &other.fields, &other.last, other.groups.len())
        }
        _ => one == other,
    }
}
