//! Carries out batches. Each step sees the effects of those before it.

use std::{collections::BTreeMap, marker::PhantomData};

use super::{
    call::Call,
    codec::{Batch, How, Step, pairs},
};
use crate::command::op::{ANSWER_SIZE_MAX, Answer, Effect, Held};
use base::{
    probe::claims::absent_since,
    record::{Db, KEY_SIZE_MAX, RECORD_SIZE_MAX, Record, VALUE_SIZE_MAX, Version},
};

/// Bytes of records that one batch may write. They travel in one frame, and RENAME must be able to write
/// the largest value together with the tombstone of its old name.
pub const BATCH_RECORDS_MAX: usize = RECORD_SIZE_MAX + KEY_SIZE_MAX + 1024;
/// Bytes of values that one batch may read: some dozen milliseconds of work, during which all other
/// clients wait.
const BATCH_LOOKED_AT_MAX: usize = 16 * VALUE_SIZE_MAX;
/// A flag in the sequence number of a watched version: the key did not exist, and this was the last version
/// that its leader had assigned. Sequence numbers never get this large.
const ABSENT: u128 = 1 << 63;
const NO_SUCH_KEY: &str = "ERR no such key";

/// What a leader knows of the versions that it has assigned. Sequence numbers rise across all its slots;
/// the ballot is that of the slot.
#[derive(Clone, Copy)]
pub struct LastVersions<'a> {
    /// The last version, of whatever key, with the ballot of this key's slot.
    pub last: &'a dyn Fn(&[u8]) -> Version,
    /// The highest sequence number of a tombstone of this key's slot that may have been removed.
    pub dropped: &'a dyn Fn(&[u8]) -> u64,
}

/// The keys as a script sees them.
pub trait Keyspace {
    /// Returns the answer, and how many bytes of values were gone through.
    fn execute(&mut self, step: &Step<'_>) -> (Answer<'static>, usize);
    fn has_written(&self) -> bool;
}

/// The answer of a script that has returned, or of one that has failed.
pub type ScriptResult = Result<Answer<'static>, Answer<'static>>;
pub type Interpreter<'a> = dyn FnMut(&Call<'_>, &mut dyn Keyspace) -> ScriptResult + 'a;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// An [`Answer::List`] with an answer for each step, or [`Answer::NilList`] if a watched key has changed.
    pub answer: Answer<'static>,
    /// The records to write, each key once.
    pub written: Vec<Written>,
}

/// The last state that a batch gives a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub key: Box<[u8]>,
    /// Assigned for the last step that wrote the key.
    pub version: Version,
    /// In Unix milliseconds.
    pub expires_at_ms: Option<u64>,
    /// `None` deletes the key.
    pub value: Option<Vec<u8>>,
}

impl Written {
    #[must_use]
    pub fn record(&self) -> Record<'_> {
        let Self { key, version, expires_at_ms, value } = self;
        let (version, expires_at_ms) = (*version, *expires_at_ms);
        Record { db: Db::STRONG, key, version, expires_at_ms, value: value.as_deref() }
    }
}

impl Applied {
    /// Bytes of all records, as `node::wire::push_record` encodes them.
    #[must_use]
    pub fn size(&self) -> usize {
        self.written.iter().map(|written| 4 + written.record().encoded_size()).sum()
    }
}

impl Batch<'_> {
    /// What the batch does to the records in `held` at `wall_ms`. `assign` gives each write a version,
    /// higher than all before it.
    ///
    /// # Errors
    /// If it exceeds a limit. Nothing is written then.
    pub fn apply<'s>(
        &self,
        held: impl Fn(&[u8]) -> Option<Record<'s>>,
        wall_ms: u64,
        versions: LastVersions<'_>,
        assign: impl FnMut(&[u8]) -> Version,
        interpreter: &mut Interpreter<'_>,
    ) -> Result<Applied, Answer<'static>> {
        let mut view = View::new(held, wall_ms, versions, assign);
        let changed = self.watches().any(|(key, watched)| view.has_changed(key, watched));
        if changed {
            return Ok(Applied { answer: Answer::NilList, written: Vec::new() });
        }
        self.watches().for_each(|(key, watched)| claim_absent(key, watched));
        let (mut answers, mut size) = (Vec::new(), 0);
        for step in self.steps() {
            let answer = match &step {
                Step::Script(call) => view.script(call, interpreter),
                other => view.step(other),
            };
            size += 4 + answer.size();
            if size >= ANSWER_SIZE_MAX {
                return Err(too_much("return", ANSWER_SIZE_MAX));
            }
            if view.looked_at > BATCH_LOOKED_AT_MAX {
                return Err(too_much("read", BATCH_LOOKED_AT_MAX));
            }
            answers.push(answer);
        }
        view.finish(Answer::List(answers))
    }
}

impl Call<'_> {
    /// As [`Batch::apply`] for this step alone, with its own answer.
    ///
    /// # Errors
    /// If it writes too much.
    pub fn apply<'s>(
        &self,
        held: impl Fn(&[u8]) -> Option<Record<'s>>,
        wall_ms: u64,
        assign: impl FnMut(&[u8]) -> Version,
        interpreter: &mut Interpreter<'_>,
    ) -> Result<Applied, Answer<'static>> {
        // Only WATCH needs them.
        let versions = LastVersions { last: &|_| Version::NONE, dropped: &|_| 0 };
        let mut view = View::new(held, wall_ms, versions, assign);
        let answer = view.script(self, interpreter);
        view.finish(answer)
    }
}

fn too_much(what: &str, most: usize) -> Answer<'static> {
    let error = format!("ERR an atomic request can {what} at most {most} bytes; nothing written");
    Answer::Error(error.into())
}

/// The held records, as changed by the steps so far.
struct View<'s, 'd, H: Fn(&[u8]) -> Option<Record<'s>>, S> {
    held: H,
    wall_ms: u64,
    versions: LastVersions<'d>,
    assign: S,
    changed: BTreeMap<Box<[u8]>, Written>,
    /// While a script runs: the changes before it. `changed` has only its own then.
    earlier: BTreeMap<Box<[u8]>, Written>,
    /// Bytes of values that were read.
    looked_at: usize,
    /// Bytes of values that were written.
    copied: usize,
    /// The lifetime of the records from `held`.
    records: PhantomData<&'s [u8]>,
}

impl<'s, H: Fn(&[u8]) -> Option<Record<'s>>, S: FnMut(&[u8]) -> Version> Keyspace
    for View<'s, '_, H, S>
{
    fn execute(&mut self, step: &Step<'_>) -> (Answer<'static>, usize) {
        let before = self.looked_at + self.copied;
        (self.step(step), self.looked_at + self.copied - before)
    }

    fn has_written(&self) -> bool {
        !self.changed.is_empty()
    }
}

impl<'s, 'd, H: Fn(&[u8]) -> Option<Record<'s>>, S: FnMut(&[u8]) -> Version> View<'s, 'd, H, S> {
    fn new(held: H, wall_ms: u64, versions: LastVersions<'d>, assign: S) -> Self {
        let (changed, earlier, records) = (BTreeMap::new(), BTreeMap::new(), PhantomData);
        Self { held, wall_ms, versions, assign, changed, earlier, looked_at: 0, copied: 0, records }
    }

    fn finish(self, answer: Answer<'static>) -> Result<Applied, Answer<'static>> {
        let applied = Applied { answer, written: self.changed.into_values().collect() };
        if applied.size() > BATCH_RECORDS_MAX {
            return Err(too_much("write", BATCH_RECORDS_MAX));
        }
        Ok(applied)
    }

    fn script(&mut self, call: &Call<'_>, interpreter: &mut Interpreter<'_>) -> Answer<'static> {
        std::mem::swap(&mut self.earlier, &mut self.changed);
        let answer = interpreter(call, self).unwrap_or_else(|error| {
            self.changed.clear();
            error
        });
        if !self.earlier.is_empty() {
            std::mem::swap(&mut self.earlier, &mut self.changed);
            self.changed.extend(std::mem::take(&mut self.earlier));
        }
        answer
    }

    fn step(&mut self, step: &Step<'_>) -> Answer<'static> {
        match step {
            Step::Copy { from, to, how } => self.copy(from, to, *how),
            Step::Op(op) => {
                let wall_ms = self.wall_ms;
                let held = self.seen(op.key);
                let size = held.map_or(0, |held| held.value.len());
                let (effect, answer) = op.apply(held, wall_ms);
                let answer = answer.into_owned();
                self.looked_at += size;
                match effect {
                    Effect::Delete => self.write(op.key, None, None),
                    Effect::None => {}
                    Effect::Put { value, expires_at_ms } => {
                        self.write(op.key, Some(value.into_owned()), expires_at_ms);
                    }
                }
                answer
            }
            Step::Script(_) => unreachable!("a script calls no script"),
            Step::SetAll { pairs: all } => {
                let free = pairs(all).all(|(key, _)| self.seen(key).is_none());
                if free {
                    pairs(all).for_each(|(key, value)| self.write(key, Some(value.into()), None));
                }
                Answer::Integer(i64::from(free))
            }
            Step::Watch { key } => {
                let bits = self.watched(key).to_bits().to_le_bytes();
                Answer::Bulk(bits.to_vec().into())
            }
        }
    }

    fn copy(&mut self, from: &[u8], to: &[u8], how: How) -> Answer<'static> {
        let moves = matches!(how, How::Move | How::MoveUnlessTaken);
        let Some(Held { value, expires_at_ms, .. }) = self.seen(from) else {
            return if moves { Answer::Error(NO_SUCH_KEY.into()) } else { Answer::Integer(0) };
        };
        let taken = matches!(how, How::Copy | How::MoveUnlessTaken) && self.seen(to).is_some();
        if taken {
            return Answer::Integer(0);
        }
        if from != to {
            let value = value.to_vec();
            self.looked_at += value.len();
            self.write(to, Some(value), expires_at_ms);
            if moves {
                self.write(from, None, None);
            }
        }
        if how == How::Move { Answer::Ok } else { Answer::Integer(1) }
    }

    fn seen(&self, key: &[u8]) -> Option<Held<'_>> {
        let record = match self.changed.get(key).or_else(|| self.earlier.get(key)) {
            Some(written) => written.record(),
            None => (self.held)(key)?,
        };
        Held::of(&record, self.wall_ms)
    }

    /// The version of a key, and whether it has a value or is a tombstone.
    fn version(&self, key: &[u8]) -> Option<(Version, bool)> {
        match self.changed.get(key) {
            Some(Written { version, value, .. }) => Some((*version, value.is_some())),
            None => (self.held)(key).map(|record| (record.version, record.value.is_some())),
        }
    }

    /// The version for [`Step::Watch`]: that of the value, or the last one that was assigned if there is no
    /// value.
    fn watched(&self, key: &[u8]) -> Version {
        match self.version(key) {
            Some((version, true)) => version,
            Some((version, false)) => absent(version.max((self.versions.last)(key))),
            None => absent((self.versions.last)(key)),
        }
    }

    /// Whether a key was written, or may have been, since it was watched. If it did not exist then and does
    /// not exist now, it may have been created and deleted in between. The tombstone of that may have been
    /// removed already, which only the leader that removed it knows.
    fn has_changed(&self, key: &[u8], watched: Version) -> bool {
        let held = self.version(key);
        if watched.to_bits() & ABSENT == 0 {
            return held != Some((watched, true));
        }
        let since = Version::from_bits(watched.to_bits() & !ABSENT);
        match held {
            Some((version, value)) => value || version > since,
            None if since.ballot() != (self.versions.last)(key).ballot() => true,
            None => (self.versions.dropped)(key) > since.seq(),
        }
    }

    fn write(&mut self, key: &[u8], value: Option<Vec<u8>>, expires_at_ms: Option<u64>) {
        self.copied += value.as_ref().map_or(0, Vec::len);
        let written =
            Written { key: key.into(), version: (self.assign)(key), expires_at_ms, value };
        self.changed.insert(key.into(), written);
    }
}

/// Tells the checker that a batch takes effect that relies on the absence of a watched key.
fn claim_absent(key: &[u8], watched: Version) {
    if watched.to_bits() & ABSENT != 0 {
        absent_since(Db::STRONG.number(), key, watched.to_bits() & !ABSENT);
    }
}

fn absent(since: Version) -> Version {
    Version::from_bits(since.to_bits() | ABSENT)
}
