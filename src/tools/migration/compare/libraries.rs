//! Compares the function libraries, and the definitions of the search indexes.
//!
//! A Redis Cluster does not copy libraries between its primaries. It counts as having those that any of them has.

use std::{collections::BTreeMap, thread};

use tool::Failure;

use super::{
    database::Tolerance,
    report::{Report, Subject},
};
use crate::{
    differences::{
        mismatch::{Mismatch, Verdict},
        part::State,
        read,
        side::Side,
    },
    indexes,
};

/// The code of each library, or the definition of each index, by name.
type Libraries = BTreeMap<Vec<u8>, State>;

pub(super) fn compare(
    sides: &mut [Side; 2],
    tolerance: Tolerance,
    report: &mut Report,
) -> Result<(), Failure> {
    compare_with(sides, &fetch, |name| Subject::Library(name), tolerance, report)
}

/// Aliases are compared only if both sides show them. Database 0 must be selected.
pub(super) fn compare_indexes(
    sides: &mut [Side; 2],
    tolerance: Tolerance,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut are_exact = true;
    for server in sides.iter_mut().flat_map(Side::primaries) {
        let server = server?;
        if indexes::dump(server)?.is_none_or(|all| all.has_unread) {
            are_exact = false;
            if let Err(why) = indexes::describe(server)? {
                report.skip_indexes(&why);
                return Ok(());
            }
        }
    }
    compare_with(
        sides,
        &|side| fetch_indexes(side, are_exact),
        |name| Subject::Index(name),
        tolerance,
        report,
    )
}

fn compare_with(
    sides: &mut [Side; 2],
    fetch: &(dyn Fn(&mut Side) -> Result<Libraries, Failure> + Sync),
    subject: fn(&[u8]) -> Subject<'_>,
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
            let (subject, states) = (subject(name), states(&now, name));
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
    side.libraries(|name, code| add(name, State::bytes(code), &mut libraries))?;
    Ok(libraries)
}

fn fetch_indexes(side: &mut Side, are_exact: bool) -> Result<Libraries, Failure> {
    let mut all = Libraries::new();
    for server in side.primaries() {
        let server = server?;
        if are_exact {
            let dump =
                indexes::dump(server)?.ok_or_else(|| server.unreadable("it refuses FT._DUMP"))?;
            for index in dump.definitions {
                let words = index.create_command();
                let aliases = index.aliases.iter().flat_map(|alias| [b"ALIAS", &alias[..]]);
                add(
                    index.name(),
                    definition(words[2..].iter().map(|word| &word[..]).chain(aliases)),
                    &mut all,
                );
            }
        } else {
            for index in indexes::describe(server)?.map_err(Failure::Remote)? {
                add(&index.name, definition(index.arguments.iter().map(Vec::as_slice)), &mut all);
            }
        }
    }
    Ok(all)
}

fn definition<'a>(words: impl Iterator<Item = &'a [u8]>) -> State {
    let show = |word: &[u8]| {
        if word.is_empty() || word.contains(&b' ') {
            format!("\"{}\"", word.escape_ascii())
        } else {
            word.escape_ascii().to_string()
        }
    };
    State::Text(Vec::from_iter(words.map(show)).join(" "))
}

fn add(name: &[u8], state: State, all: &mut Libraries) {
    let differs = all.get(name).is_some_and(|known| *known != state);
    all.insert(
        name.to_vec(),
        if differs { State::Text("not the same at all primaries".to_owned()) } else { state },
    );
}

fn states<'a>(sides: &'a [Libraries; 2], name: &[u8]) -> [&'a State; 2] {
    sides.each_ref().map(|libraries| libraries.get(name).unwrap_or(&State::Missing))
}
