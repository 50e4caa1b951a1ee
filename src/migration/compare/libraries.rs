//! Compares the function libraries.
//!
//! A Redis Cluster does not copy libraries between its primaries. It counts as having those that any of them has.

use std::{collections::BTreeMap, thread};

use tool::Failure;

use super::{
    database::Tolerance,
    mismatch::{Mismatch, Verdict},
    part::State,
    read,
    report::{Report, Subject},
    side::Side,
};

/// The code of each library, by name.
type Libraries = BTreeMap<Vec<u8>, State>;

pub(super) fn compare(
    sides: &mut [Side; 2],
    tolerance: Tolerance,
    report: &mut Report,
) -> Result<(), Failure> {
    let (first, mut mismatches) = (read::on_both(sides, fetch)?, BTreeMap::new());
    for name in first.iter().flat_map(Libraries::keys) {
        let [a, b] = states(&first, name);
        if a != b {
            mismatches.insert(name, Mismatch::new([a.clone(), b.clone()]));
        }
    }
    while !mismatches.is_empty() {
        thread::sleep(tolerance.pause);
        let now = read::on_both(sides, fetch)?;
        mismatches.retain(|name, mismatch| {
            let (subject, states) = (Subject::Library(name), states(&now, name));
            match mismatch.observe(states, 0) {
                Verdict::Undecided => return true,
                Verdict::Equal => {}
                Verdict::Changing => report.add_changing(subject),
                Verdict::Different => report.add_different_library(subject, states),
            }
            false
        });
    }
    Ok(())
}

fn fetch(side: &mut Side) -> Result<Libraries, Failure> {
    let mut libraries = Libraries::new();
    side.libraries(|name, code| {
        let code = State::bytes(code);
        let known = libraries.entry(name.to_vec()).or_insert_with(|| code.clone());
        if *known != code {
            *known = State::Text("not the same at all primaries".to_owned());
        }
    })?;
    Ok(libraries)
}

fn states<'a>(sides: &'a [Libraries; 2], name: &[u8]) -> [&'a State; 2] {
    sides.each_ref().map(|libraries| libraries.get(name).unwrap_or(&State::Missing))
}
