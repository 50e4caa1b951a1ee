//! The requests of a case, and when clients send them.

use super::ops::Op;
use crate::chance::Chance;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, ops::Not};

/// All requests, in order of time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    /// The steps, in order of time. Each client runs its own steps one after the other.
    pub steps: Vec<Step>,
    pub dialects: Vec<Dialect>,
    pub databases: Vec<u8>,
}

/// Requests that a client sends to one node without waiting for replies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// When the step is sent, unless the client is still busy.
    pub at_ms: u64,
    pub client: usize,
    pub node: usize,
    /// Whether the step uses a new connection, whose client side is closed right after the requests.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub fresh: bool,
    /// A pipeline of requests.
    pub ops: Vec<Op>,
    /// The database, if it is not that of the client. A step with a database is also `fresh`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db: Option<u8>,
    /// How the bytes of the requests are cut in two, if they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub torn: Option<Torn>,
}

/// Cuts the bytes of a step in two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Torn {
    /// The size of the first part, in thousandths.
    pub permille: u64,
    /// What happens to the second part.
    pub then: Then,
}

/// What follows the first part of torn requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Then {
    /// The connection is closed gracefully. Not for inline commands: there the end of input ends a line, so half a
    /// request would be taken for a whole one.
    Close,
    /// The connection is reset.
    Reset,
    /// The second part follows after a pause.
    Stall { for_ms: u64 },
}

impl Step {
    /// Returns whether the step is a backup of the whole cluster rather than a request to one node.
    pub fn is_backup(&self) -> bool {
        matches!(self.ops[..], [Op::Backup { .. }, ..])
    }
}

impl Torn {
    /// How many of `size` bytes the first part has: at least one, but not all.
    pub const fn cut(self, size: usize) -> usize {
        let inner = size.saturating_sub(2) as u64 * self.permille / 1000;
        1 + inner as usize
    }

    /// Whether the client disconnects without sending the second part.
    pub const fn leaves(self) -> bool {
        match self.then {
            Then::Close | Then::Reset => true,
            Then::Stall { .. } => false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dialect {
    Resp,
    Text,
}

/// A unique value, at least `size` bytes long.
pub fn value_of(client: usize, number: u64, size: usize) -> String {
    let name = format!("v{client}.{number}");
    let padding = size.saturating_sub(name.len() + 1);
    if padding == 0 {
        return name;
    }
    let mut chance = Chance::new(number, "padding", client as u64);
    let letter = |_| char::from(b'a' + chance.below(26) as u8);
    let letters: String = (0..padding.min(8)).map(letter).collect();
    let mut value = name + "-";
    let size = value.len() + padding;
    value += &letters.repeat(padding.div_ceil(letters.len()));
    value.truncate(size);
    value
}

impl Workload {
    /// All keys of a database that requests name.
    pub fn keys(&self, db: u8) -> BTreeSet<String> {
        let steps = self.steps.iter();
        let steps = steps.filter(|step| step.db.unwrap_or(self.databases[step.client]) == db);
        let ops = steps.flat_map(|step| &step.ops);
        ops.flat_map(|op| op.keys().into_iter().map(str::to_owned)).collect()
    }

    /// Makes torn requests of clients that send inline commands end with a reset instead of a close; see
    /// [`Then::Close`].
    pub(super) fn break_torn_lines(&mut self) {
        for step in &mut self.steps {
            if let Some(torn) = &mut step.torn
                && torn.then == Then::Close
                && self.dialects[step.client] == Dialect::Text
            {
                torn.then = Then::Reset;
            }
        }
    }

    /// Keeps `operations` requests, evenly spread, and removes the others.
    pub(super) fn thin_out(&mut self, operations: usize) {
        let mut thinned = Thinned::new(operations, self.len());
        self.steps.iter_mut().for_each(|step| step.ops.retain(|_| thinned.keeps()));
        self.steps.retain(|step| !step.ops.is_empty());
    }

    /// The number of requests.
    pub fn len(&self) -> usize {
        self.steps.iter().map(|step| step.ops.len()).sum()
    }
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }
}

/// Selects `kept` of `total` items, evenly spread.
pub(super) struct Thinned {
    kept: usize,
    total: usize,
    number: usize,
}

impl Thinned {
    pub(super) const fn new(kept: usize, total: usize) -> Self {
        Self { kept, total, number: 0 }
    }

    /// Whether the next item is selected.
    pub(super) const fn keeps(&mut self) -> bool {
        self.number += 1;
        self.number * self.kept / self.total != (self.number - 1) * self.kept / self.total
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |wanted: fn(&Op) -> bool| {
            self.steps.iter().flat_map(|step| &step.ops).filter(|op| wanted(op)).count()
        };
        let sets = count(|op| matches!(op, Op::Set { .. }));
        let reads = count(Op::is_read);
        let dels = count(|op| matches!(op, Op::Del { .. } | Op::MDel { .. }));
        let adds = count(|op| matches!(op, Op::Add { .. }));
        let flushes = count(|op| matches!(op, Op::FlushAll | Op::FlushDb));
        let saves = count(|op| matches!(op, Op::Save));
        let batch = |op: &Op| {
            matches!(
                op,
                Op::Both { .. }
                    | Op::Copy { .. }
                    | Op::InOrder { .. }
                    | Op::MSetNx { .. }
                    | Op::Rename { .. }
                    | Op::RenameNx { .. }
                    | Op::Swap { .. }
                    | Op::Transact { .. }
                    | Op::Unwatched { .. }
            ) && !op.is_read()
        };
        let batches = count(batch);
        let others = self.len() - sets - reads - dels - adds - flushes - saves - batches;
        write!(f, "{} requests in {} pipelines: {sets} SET, ", self.len(), self.steps.len())?;
        write!(f, "{reads} reads, {dels} DEL, {adds} INCR, {others} other writes, ")?;
        write!(f, "{batches} batches, {flushes} FLUSHDB, {saves} SAVE; ")?;
        write!(f, "databases {:?}", self.databases)?;
        let sizes = self.steps.iter().flat_map(|step| &step.ops).filter_map(Op::written);
        let largest = sizes.map(str::len).max().unwrap_or(0);
        let torn = self.steps.iter().filter(|step| step.torn.is_some()).count();
        write!(f, "; values up to {largest} B, {torn} pipelines torn")
    }
}
