//! Finds better regression cases for planted bugs.
//!
//! A change of the node's timing can make a case pass although its bug is planted. A variant with slightly shifted
//! times usually fails again. A good case fails in most of its variants, so it is likely to keep working after the next
//! change; [`strength`] counts the failing variants.

use std::{
    io::{self, Write},
    path::Path,
    time::{Duration, Instant},
};

use base::probe::{Mutant, plant};

use crate::{
    case::Case,
    regressions,
    runner::{Simulator, run_case, run_twice},
    shrink::shrink,
};

/// The number of variants that are run to measure the strength of a case.
pub const NEIGHBOURS: u64 = 24;
/// The search stops as soon as it finds a case with this strength.
const STRONG: u64 = 20;
/// The percentage of the time that goes to variants of the old case; the rest goes to new seeds.
const VARYING: u32 = 60;

/// Looks for a better case for each bug in `named` or, if that is empty, for each bug that its case fails to find, and
/// writes the case into `folder`. `time` is the limit for each bug. Returns false if a bug is left without a case that
/// finds it.
pub fn renew(
    folder: &Path,
    named: &[Mutant],
    time: Duration,
    out: &mut impl Write,
) -> io::Result<bool> {
    let mut all = true;
    for mutant in Mutant::IN_KILL_TABLE {
        let path = folder.join(format!("{}.json", mutant.name()));
        if !path.is_file() || (!named.is_empty() && !named.contains(mutant)) {
            continue;
        }
        let kept = regressions::read(&path).map_err(io::Error::other)?;
        let before = kills(&kept, *mutant).then(|| strength(&kept, *mutant));
        if named.is_empty() && before.is_some() {
            continue;
        }
        let found = search(&kept, *mutant, before.unwrap_or(0), time);
        let describe = |strength: Option<u64>| match strength {
            Some(count) => format!("{count} of {NEIGHBOURS} neighbours kill"),
            None => "survives".to_owned(),
        };
        write!(out, "{}: {}", mutant.name(), describe(before))?;
        all &= found.is_some() || before.is_some();
        match found {
            Some((mut case, strength)) => {
                case.why.clone_from(&kept.why);
                std::fs::write(&path, case.to_json())?;
                writeln!(out, "; now {}", describe(Some(strength)))?;
            }
            None => writeln!(out, "; found nothing better")?,
        }
    }
    Ok(all)
}

/// Returns whether a case passes without the bug and fails with the bug planted.
fn kills(case: &Case, mutant: Mutant) -> bool {
    plant(Some(mutant));
    let dead = run_case(case, Simulator::Event, false).failure.is_some();
    plant(None);
    dead && run_twice(case, Simulator::Event).failure.is_none()
}

/// Returns how many of [`NEIGHBOURS`] slightly shifted variants of a case fail with the bug planted.
pub fn strength(case: &Case, mutant: Mutant) -> u64 {
    plant(Some(mutant));
    let dies = |number: &u64| {
        run_case(&case.shifted(*number, 2), Simulator::Event, false).failure.is_some()
    };
    let count = (0..NEIGHBOURS).filter(dies).count() as u64;
    plant(None);
    count
}

/// Searches for a case whose strength exceeds `least`. Returns the strongest one found, and its strength.
fn search(kept: &Case, mutant: Mutant, least: u64, time: Duration) -> Option<(Case, u64)> {
    let started = Instant::now();
    let mut best: Option<(Case, u64)> = None;
    for number in 0.. {
        let spent = started.elapsed();
        if spent >= time || best.as_ref().is_some_and(|(_, strength)| *strength >= STRONG) {
            break;
        }
        let varies = spent < time * VARYING / 100 || best.is_some();
        let base = best.as_ref().map_or(kept, |(case, _)| case);
        let case = if varies {
            base.shifted(number, 1 + number % 40)
        } else if let Some(case) = drawn(number, mutant) {
            case
        } else {
            continue;
        };
        if kills(&case, mutant) {
            let strength = strength(&case, mutant);
            if strength > best.as_ref().map_or(least, |(_, strength)| *strength) {
                best = Some((case, strength));
            }
        }
    }
    best
}

/// Returns the shrunk case of a seed, if it fails with the bug planted.
fn drawn(seed: u64, mutant: Mutant) -> Option<Case> {
    plant(Some(mutant));
    let case = Case::draw(seed);
    let failure = run_case(&case, Simulator::Event, false).failure;
    let small = failure.map(|failure| shrink(&case, Simulator::Event, &failure).0);
    plant(None);
    small
}
