//! Compares one database of each side. It scans both, examines the keys in batches, and reads their mismatches again in
//! rounds while the scans go on.

use std::{
    collections::VecDeque,
    mem, thread,
    time::{Duration, Instant},
};

use tool::Failure;

use super::report::{Report, Subject};
use crate::differences::{
    examine::{Findings, examine},
    mismatch::Verdict,
    part::State,
    read,
    side::{Cursor, Side},
};

/// Maximum number of keys that are examined together.
const BATCH_LEN_MAX: usize = 512;
/// The scans pause while the undecided keys take this many bytes.
const SUSPECTS_SIZE_MAX: usize = 32 * 1024 * 1024;
/// Number of times that a key is examined in part before it is reported as changing.
const EXAMINATIONS_MAX: u32 = 3;

/// How long the sides may differ, and by how much.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    /// The time between two rounds.
    pub(super) pause: Duration,
    pub(super) expiry_ms: u64,
}

struct Key {
    name: Vec<u8>,
    examinations: u32,
}

/// A key with undecided mismatches.
struct Suspect {
    key: Key,
    findings: Findings,
    /// Whether one of its parts kept changing.
    is_changing: bool,
}

struct Comparison<'a> {
    sides: &'a mut [Side; 2],
    /// The name of the two databases in the report.
    db: &'a str,
    tolerance: Tolerance,
    report: &'a mut Report,
    /// The keys that are to be examined.
    waiting: VecDeque<Key>,
    suspects: Vec<Suspect>,
    suspects_size: usize,
    last_round: Instant,
}

/// Compares the databases that the sides have selected.
pub(super) fn compare(
    sides: &mut [Side; 2],
    db: &str,
    tolerance: Tolerance,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut comparison = Comparison {
        sides,
        db,
        tolerance,
        report,
        waiting: VecDeque::new(),
        suspects: Vec::new(),
        suspects_size: 0,
        last_round: Instant::now(),
    };
    let mut cursor = Cursor::default();
    while let Some(names) = comparison.sides[0].scan(&mut cursor)? {
        comparison.take(names)?;
    }
    // Of the keys of B, only those that A lacks remain to be compared.
    let mut cursor = Cursor::default();
    while let Some(names) = comparison.sides[1].scan(&mut cursor)? {
        let lacking = comparison.sides[0].lacking(names)?;
        comparison.take(lacking)?;
    }
    while !comparison.suspects.is_empty() {
        comparison.read_again()?;
        comparison.take(Vec::new())?;
    }
    Ok(())
}

impl Comparison<'_> {
    /// Examines these keys and the others that wait, with a round between batches when one is due.
    fn take(&mut self, names: Vec<Vec<u8>>) -> Result<(), Failure> {
        self.report.count_keys(names.len());
        self.waiting.extend(names.into_iter().map(|name| Key { name, examinations: 0 }));
        loop {
            let is_due = self.last_round.elapsed() >= self.tolerance.pause;
            if self.suspects_size >= SUSPECTS_SIZE_MAX || (is_due && !self.suspects.is_empty()) {
                self.read_again()?;
            }
            if self.waiting.is_empty() {
                return Ok(());
            }
            if self.suspects_size < SUSPECTS_SIZE_MAX {
                self.examine_batch()?;
            }
        }
    }

    fn examine_batch(&mut self) -> Result<(), Failure> {
        let keys = Vec::from_iter(self.waiting.drain(..self.waiting.len().min(BATCH_LEN_MAX)));
        let names = Vec::from_iter(keys.iter().map(|key| &key.name[..]));
        let findings = examine(self.sides, &names, self.tolerance.expiry_ms)?;
        for (mut key, findings) in keys.into_iter().zip(findings) {
            key.examinations += 1;
            if !findings.mismatches.is_empty() {
                self.keep(Suspect { key, findings, is_changing: false });
            }
        }
        Ok(())
    }

    fn keep(&mut self, suspect: Suspect) {
        self.suspects_size += size_of::<Suspect>() + suspect.key.name.len() + suspect.findings.size;
        self.suspects.push(suspect);
    }

    /// Waits until the next round is due, and reads all mismatches again.
    fn read_again(&mut self) -> Result<(), Failure> {
        thread::sleep(self.tolerance.pause.saturating_sub(self.last_round.elapsed()));
        let suspects = mem::take(&mut self.suspects);
        self.suspects_size = 0;
        let parts =
            Vec::from_iter(suspects.iter().flat_map(|Suspect { key, findings, .. }| {
                findings.mismatches.iter().map(|(part, _)| (&key.name[..], part))
            }));
        let mut states = Vec::new();
        // Small steps keep the two reads of a part close in time, even if one side is much slower.
        for some in parts.chunks(read::PARTS_MAX) {
            let [of_a, of_b] = read::on_both(self.sides, |side| read::states(side, some))?;
            states.extend(of_a.into_iter().zip(of_b));
        }
        let mut states = states.into_iter();
        suspects.into_iter().for_each(|suspect| self.decide(suspect, &mut states));
        self.last_round = Instant::now();
        Ok(())
    }

    /// Takes the next states for the mismatches of one key, and reports the key or keeps it for the next round.
    fn decide(&mut self, mut suspect: Suspect, states: &mut impl Iterator<Item = (State, State)>) {
        let mut differences = Vec::new();
        suspect.findings.mismatches.retain_mut(|(part, mismatch)| {
            let Some((a, b)) = states.next() else { return true };
            let verdict = mismatch.observe([&a, &b], self.tolerance.expiry_ms);
            suspect.is_changing |= verdict == Verdict::Changing;
            if verdict == Verdict::Different {
                differences.push((part.clone(), [a, b]));
            }
            verdict == Verdict::Undecided
        });
        let Suspect { key, findings, is_changing } = &suspect;
        let subject = Subject::Key { db: self.db, name: &key.name };
        if !differences.is_empty() {
            self.report.add_different_key(subject, &differences);
        } else if !findings.mismatches.is_empty() {
            self.keep(suspect);
        } else if *is_changing || (findings.is_partial && key.examinations == EXAMINATIONS_MAX) {
            self.report.add_changing(subject);
        } else if findings.is_partial {
            self.waiting.push_back(suspect.key);
        }
    }
}
