//! A seed determines a run: in one process or two, in debug and release builds, on every machine.
//!
//! `sim/tests/sim/hashes.txt` records the event hashes of some seeds. Each line has the simulator (a is event, b is
//! turmoil), the seed and the hash. A hash covers every byte that a node sends and the time at which it does, so it
//! changes with the behaviour of the node or a simulator, and with the way cases are generated. If the change was
//! intended, `UPDATE_GOLDEN=1 cargo test -p sim determinism` records the new hashes. Otherwise something outside the
//! seed influences the run, such as the iteration order of a hash map, an address, a clock or the width of an integer.

use std::{
    env, fs,
    path::PathBuf,
    process::{Command, Output},
};

use sim::{
    case::{Case, Features, Options},
    event_sim,
    runner::{Simulator, run_twice},
    turmoil_sim,
};

/// Only a few seeds, because debug builds are slow.
const SEEDS: [u64; 3] = [1, 2, 3];

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).output().expect("the binary runs")
}

fn hash(simulator: Simulator, seed: u64) -> u64 {
    let case = simulator.case(Case::draw(seed));
    match simulator {
        Simulator::Event => event_sim::run(&case, false).trace.hash(),
        Simulator::Turmoil => turmoil_sim::run(&case).trace.hash(),
    }
}

#[test]
fn a_seed_gives_one_hash_in_one_process() {
    for simulator in [Simulator::Event, Simulator::Turmoil] {
        for seed in SEEDS {
            let report = run_twice(&simulator.case(Case::draw(seed)), simulator);
            assert_eq!(report.failure, None, "seed {seed}");
            assert!(report.coverage.answered > 0, "seed {seed} did nothing");
        }
        assert_ne!(hash(simulator, 1), hash(simulator, 2));
    }
}

#[test]
fn a_seed_gives_one_hash_in_two_processes() {
    for simulator in [Simulator::Event, Simulator::Turmoil] {
        let here = format!("hash {:016x}", hash(simulator, 1));
        for _ in 0..2 {
            let (tier, without) = (simulator.to_string(), Features::of(Options::NOT_IN_TURMOIL));
            let output = run(&["--tier", &tier, "--seed", "1", "--without", &without.to_string()]);
            let text = String::from_utf8_lossy(&output.stdout);
            assert_eq!(output.status.code(), Some(0), "{text}");
            assert!(text.contains(&here), "{here} is not in {text}");
        }
    }
}

/// The seeds in `hashes.txt`: the simulator's name in that file, the simulator, and its seeds.
const GOLDEN: [(&str, Simulator, &[u64]); 2] = [
    ("a", Simulator::Event, &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]),
    ("b", Simulator::Turmoil, &[1, 2, 3]),
];

fn golden_lines() -> String {
    let lines = GOLDEN.iter().flat_map(|(name, simulator, seeds)| {
        seeds.iter().map(move |seed| format!("{name} {seed} {:016x}\n", hash(*simulator, *seed)))
    });
    lines.collect()
}

/// Describes each line in which the recorded and the computed hashes differ.
fn differences(recorded: &str, found: &str) -> Vec<String> {
    let mut differing = Vec::new();
    let lines = recorded.lines().count().max(found.lines().count());
    for number in 0..lines {
        let line = |text: &str| text.lines().nth(number).unwrap_or("nothing").to_owned();
        let (recorded, found) = (line(recorded), line(found));
        if recorded != found {
            differing.push(format!("recorded: {recorded}; found: {found}"));
        }
    }
    differing
}

#[test]
fn seeds_give_the_recorded_hashes() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/sim/hashes.txt");
    let found = golden_lines();
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &found).expect("a writable file of hashes");
    }
    let recorded = fs::read_to_string(&path).expect("the recorded hashes");
    let differing = differences(&recorded, &found);
    assert!(
        differing.is_empty(),
        "{}\nIf the change was intended, record the hashes with UPDATE_GOLDEN=1; see the head \
         of this file.",
        differing.join("\n")
    );
}

#[test]
fn a_different_hash_is_reported() {
    let recorded = "a 0 00ff\na 1 01ff\n";
    assert_eq!(differences(recorded, recorded), [""; 0]);
    let told = ["recorded: a 1 01ff; found: a 1 01fe"];
    assert_eq!(differences(recorded, "a 0 00ff\na 1 01fe\n"), told);
    assert_eq!(differences(recorded, "a 0 00ff\n"), ["recorded: a 1 01ff; found: nothing"]);
}

#[test]
fn a_batch_prints_its_counts() {
    let output = run(&["--seeds", "2", "--from", "6"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("2 seeds") && text.contains("0 failures"), "{text}");
}
