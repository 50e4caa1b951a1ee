//! The files that a node writes for Redis, and their oracle.
//!
//! - A dump has the strings that its node had committed when it began.
//! - An append-only file is retired as soon as the node has committed a later change.

use base::{record::Version, time::Now};
use data::{
    command::tuning::{APPEND_ONLY, Tuning, ignored_parameters},
    rdb::Receiver,
};
use node::{DumpPart, Dumped, Node};

use super::redis_replica::load;
use crate::oracle::{
    Failure, Kind,
    redis_replica::{StringKeys, strings_of},
};

const ORACLE: &str = "dump";
/// One in this many dumps can't be published.
const FAILS_ONE_IN: u64 = 4;
/// Number of parts that a stopping node hands over in one turn.
pub(super) const PARTS_AT_STOP: usize = 256;

#[derive(Debug, Default)]
pub(super) struct DumpFiles {
    bytes: Vec<u8>,
    version: Version,
    /// The strings at `version`, unless the node had later changes when the dump began.
    expected: Option<StringKeys>,
    /// The version of the append-only file, unless it was written at a stop.
    append_only: Option<Version>,
    ended: u64,
    /// The number of slices of all dumps, including empty ones.
    pub(super) slices: u64,
}

impl DumpFiles {
    /// Makes a node that has just started save after every second with a change, and when it stops.
    pub(super) fn enable(node: &mut Node, now: Now) -> Self {
        let mut tuning = Tuning::default();
        let (_, save) = ignored_parameters().find(|(name, _)| *name == "save").expect("it exists");
        tuning.set(save, b"1 1").and_then(|()| tuning.set(&APPEND_ONLY, b"yes")).expect("valid");
        node.set_tuning(tuning);
        node.enable_dumps(now, Dumped::default(), Receiver::default());
        Self::default()
    }

    /// Takes the node's next part, after its turn.
    pub(super) fn serve(
        &mut self,
        node: &mut Node,
        now: Now,
        is_stopping: bool,
    ) -> Result<(), Failure> {
        let fail = |detail: &str| Err(Failure::new(Kind::Safety, ORACLE, detail));
        let is_settled =
            node.raft().leads().is_none() || node.raft().commit() == node.raft().last().index;
        let is_outdated = node.raft_applied().is_some()
            && self.append_only.is_some_and(|it| it < node.tables().version());
        match node.poll_dump(true) {
            Some(DumpPart::Begin(version)) => {
                // Tables that load the leader's snapshot have its version before they have its keys.
                let is_comparable =
                    node.tables().version() == version && node.raft_applied().is_some();
                (self.version, self.expected) = (version, is_comparable.then(|| strings_of(node)));
                self.bytes.clear();
            }
            Some(DumpPart::Bytes(bytes)) => {
                self.slices += 1;
                self.bytes.extend(bytes);
            }
            Some(DumpPart::End { targets, is_last }) => {
                self.ended += 1;
                let has_failed = self.ended.is_multiple_of(FAILS_ONE_IN);
                node.handle_dumped(now, if has_failed { Err("injected".into()) } else { Ok(()) });
                if targets.append_only && !has_failed {
                    self.append_only = (!is_last).then_some(self.version);
                }
                match (load(&self.bytes), self.expected.take()) {
                    (Err(error), _) => return fail(&format!("a dump can't be read: {error}")),
                    (Ok(keys), Some(expected)) if keys != expected => {
                        return fail("a dump has other strings than its node had when it began");
                    }
                    (Ok(_), _) => {}
                }
            }
            Some(DumpPart::RetireAppendOnly) => self.append_only = None,
            None if is_outdated && is_settled && !is_stopping => {
                return fail("an append-only file stays although it lacks a committed change");
            }
            Some(DumpPart::Abandon) | None => {}
        }
        Ok(())
    }
}
