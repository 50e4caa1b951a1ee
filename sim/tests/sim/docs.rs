//! Compares the documents about the simulator with its flags, exit codes and sources.

use std::{collections::BTreeSet, env, fs, path::PathBuf, process::Command};

use sim::oracle::Kind;

/// Flags that appear in [`GUIDE`] but belong to other programs.
const FOREIGN: &[&str] = &["release", "test"];

/// Flags of the servers and benchmarks, which may appear only in [`FIGURES`].
const OF_BENCHMARKS: &[&str] = &[
    "etcd",
    "follower-lease",
    "fsync",
    "gib",
    "model",
    "only",
    "own-core",
    "pipelines",
    "postgres",
    "prefix",
    "quorate",
    "round-trips",
    "rounds",
    "script-timeout",
    "seconds",
    "tls",
];

const GUIDE: &str = "docs/internals/simulator.md";
const FIGURES: [&str; 2] = ["docs/evidence/performance.md", "docs/evidence/testing.md"];
const DEVELOPMENT: &str = "docs/internals/development.md";

const FOLDERS: [&str; 5] = ["docs/", "fuzz/", "sim/", "src/", "tests/"];

fn home() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    fs::read_to_string(home().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the names of the long flags in a text, without their dashes.
fn flags(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !(c.is_ascii_lowercase() || c == '-'));
    let names = words.filter_map(|word| word.strip_prefix("--"));
    let named = |name: &&str| name.starts_with(|c: char| c.is_ascii_lowercase());
    names.filter(named).map(str::to_owned).collect()
}

#[test]
fn flags_are_those_of_the_program() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).arg("--help").output().expect("it runs");
    let mut known = flags(&String::from_utf8_lossy(&output.stdout));
    known.retain(|name| !["help", "version"].contains(&&name[..]));
    assert!(known.len() > 20, "{known:?}");
    let mut told = flags(&read(GUIDE));
    told.retain(|name| !FOREIGN.contains(&&name[..]));
    assert_eq!(told, known, "in {GUIDE}, and in sim --help");
    let is_foreign = |name: &str| FOREIGN.contains(&name) || OF_BENCHMARKS.contains(&name);
    let unknown = |name: &&String| !known.contains(*name) && !is_foreign(name);
    for page in FIGURES {
        assert_eq!(flags(&read(page)).iter().find(unknown), None, "a flag in {page}");
    }
}

#[test]
fn all_exit_codes_are_documented() {
    let text = read(GUIDE);
    for kind in [Kind::Harness, Kind::Liveness, Kind::Nondeterminism, Kind::Safety] {
        let row = format!("\n| {} | {kind:?}: ", kind.exit_code());
        assert!(text.contains(&row), "{row}");
    }
}

/// Returns the parts of a line that are in backticks.
fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

#[test]
fn named_files_exist_and_have_what_is_named_with_them() {
    let (mut files, mut names) = (0, 0);
    for document in [GUIDE, DEVELOPMENT].into_iter().chain(FIGURES) {
        // Joins the lines of each list item.
        let text = read(document).replace("\n  ", " ");
        for line in text.lines() {
            let begins = line.starts_with("- `");
            let mut inside = None;
            for word in quoted(line) {
                if FOLDERS.iter().any(|folder| word.starts_with(folder)) && !word.contains(' ') {
                    assert!(home().join(word).exists(), "{document} names {word}");
                    files += 1;
                    inside = word.ends_with(".rs").then(|| read(word));
                    continue;
                }
                let name = word.split('(').next().unwrap_or_default();
                let name = name.rsplit("::").next().unwrap_or_default();
                let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
                if let (true, true, Some(source)) = (begins, is_name, &inside) {
                    assert!(source.contains(name), "{document}: {name} in {line}");
                    names += 1;
                }
            }
        }
    }
    assert!(files > 8 && names > 8, "{files} files, {names} names");
}

#[test]
fn the_runs_that_are_shown_are_real() {
    check_run("README.md", "target/debug/sim ");
    check_run(GUIDE, "sim ");
}

/// The first output in a document has the faults and the outcome of a run, which must be the beginning of the real
/// output of the command before it. That command begins with `program`. `UPDATE_DOCS=1` updates the document.
fn check_run(document: &str, program: &str) {
    let text = read(document);
    let (before, after) = text.split_once("```output\n").expect("an output");
    let (shown, rest) = after.split_once("```").expect("its end");
    let arguments =
        before.lines().rev().find_map(|line| line.strip_prefix(program)).expect("its command");
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = sim.args(arguments.split(' ')).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    // The lines after the outcome are left out, because any change in a node's behaviour changes them.
    let (lines, _) = printed.split_once("  ended ").expect("the end of the run");
    if env::var_os("UPDATE_DOCS").is_some() {
        let text = format!("{before}```output\n{lines}```{rest}");
        fs::write(home().join(document), text).expect("a writable document");
    } else {
        assert_eq!(lines, shown, "{document}: {program}{arguments}");
    }
    assert!(lines.lines().count() > 5, "{printed}");
}

#[test]
fn the_failure_that_is_shown_is_real() {
    let guide = read(GUIDE);
    let (before, after) = guide.rsplit_once("```output\n").expect("an output");
    let command = before.lines().rfind(|line| line.starts_with("sim ")).expect("its command");
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output =
        sim.args(command.split(' ').skip(1)).current_dir(home()).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut printed = printed.lines();
    let (shown, _) = after.split_once("\n```").expect("its end");
    for line in shown.lines() {
        assert!(printed.any(|other| other == line), "{command} prints no more: {line}");
    }
}
