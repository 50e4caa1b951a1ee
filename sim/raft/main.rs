//! `raft-sim FIRST COUNT` runs the random simulation with `COUNT` seeds, starting at `FIRST`. `raft-sim SCRIPT` prints
//! the transcript of a script.

use std::process::ExitCode;

use raft_sim::{
    random::{self, Totals},
    script::Script,
};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Result<Vec<u64>, _> = words.iter().map(|word| word.parse()).collect();
    let outcome = match (numbers.as_deref(), &words[..]) {
        (Ok(&[first, count]), _) => run_seeds(first, count),
        (Err(_), [script]) => Script::run(script).map(|script| script.transcript),
        _ => {
            eprintln!("usage: raft-sim FIRST COUNT | raft-sim SCRIPT");
            return ExitCode::from(2);
        }
    };
    let (Ok(text) | Err(text)) = &outcome;
    println!("{}", text.trim_end());
    if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seeds(first: u64, count: u64) -> Result<String, String> {
    let mut totals = Totals::default();
    for seed in first..first.saturating_add(count) {
        random::run(seed, &mut totals).map_err(|failure| format!("seed {seed}: {failure}"))?;
    }
    Ok(format!("{count} seeds passed: {totals:?}"))
}
