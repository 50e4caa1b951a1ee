//! `sim/REFERENCE.md` has the features, faults and oracles that the simulator declares.

use std::{collections::BTreeSet, env, fmt::Write as _, fs, path::Path};

use sim::{
    case::{FaultClass, Feature},
    oracle::subjects::SUBJECTS,
};

const INTRODUCTION: &str = "\
# The simulator's features, faults and oracles

Written by `UPDATE_DOCS=1 cargo test -p sim --test sim reference`, from the comments in `sim/src/case/features.rs`,
`sim/src/case/faults.rs` and `sim/src/oracle/subjects.rs`. [The simulator](../docs/internals/simulator.md) explains how
to run and extend it.
";

#[test]
fn the_reference_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("REFERENCE.md");
    let wanted = reference();
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, wanted).expect("a writable reference");
    } else {
        let written = fs::read_to_string(&path).expect("the reference");
        assert!(written == wanted, "{} is out of date; run with UPDATE_DOCS=1", path.display());
    }
}

#[test]
fn every_oracle_is_declared_once() {
    let declared = SUBJECTS.iter().flat_map(|subject| subject.oracles);
    let mut declared = Vec::from_iter(declared.map(|(name, _)| *name));
    declared.sort_unstable();
    assert_eq!(declared, Vec::from_iter(oracles()), "in subjects.rs, and in the code");
}

fn reference() -> String {
    let mut text = String::from(INTRODUCTION);
    text += "\n## Features\n\n| Feature | Seeds | What a case has |\n|---|---|---|\n";
    for feature in Feature::ALL {
        let (name, percent) = (feature.name(), feature.percent());
        let _ = writeln!(text, "| `{name}` | {percent} % | {} |", feature.what());
    }
    text += "\n## Faults\n\n| Fault | What happens | Turmoil |\n|---|---|---|\n";
    for fault in FaultClass::ALL {
        let in_turmoil = if fault.in_turmoil() { "yes" } else { "no" };
        let _ = writeln!(text, "| `{}` | {} | {in_turmoil} |", fault.name(), fault.what());
    }
    text += "\n## Oracles\n";
    for subject in SUBJECTS {
        let _ = writeln!(text, "\n### {}\n\n| Oracle | What it checks |\n|---|---|", subject.title);
        for (name, what) in subject.oracles {
            let _ = writeln!(text, "| `{name}` | {what} |");
        }
    }
    text
}

/// Appends the text of each source file below a folder to `found`, without its unit tests.
fn sources(folder: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(folder).expect("a readable folder") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            sources(&path, found);
        } else {
            let text = fs::read_to_string(&path).expect("a readable source");
            let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
            found.push(code.to_owned());
        }
    }
}

/// Returns the names of the oracles that appear in the simulator's source code.
fn oracles() -> BTreeSet<String> {
    let mut found = Vec::new();
    sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &mut found);
    let literal = |text: &str| {
        text.trim_start().strip_prefix('"')?.split_once('"').map(|(name, _)| name.to_owned())
    };
    let mut names = BTreeSet::new();
    for text in found {
        let constants = text.split("const ORACLE").skip(1);
        names.extend(constants.filter_map(|rest| literal(rest.split_once('=')?.1)));
        let failures = text.split("Failure::new(").skip(1);
        names.extend(failures.filter_map(|rest| literal(rest.split_once(',')?.1)));
        names.extend(text.split("safety(").skip(1).filter_map(literal));
        names.extend(text.split(".wait_for(").skip(1).filter_map(literal));
    }
    names
}
