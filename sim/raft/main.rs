//! `raft-sim FIRST COUNT` runs the random simulation with `COUNT` seeds, starting at `FIRST`. A third number adds read
//! leases, with clocks that drift by that many percent. `raft-sim SCRIPT` prints the transcript of a script.

use std::process::ExitCode;

use raft_sim::{
    random::{self, Totals},
    script::Script,
};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Result<Vec<u64>, _> = words.iter().map(|word| word.parse()).collect();
    let outcome = match (numbers.as_deref(), &words[..]) {
        (Ok(&[first, count]), _) => run_seeds(first, count, None),
        (Ok(&[first, count, drift @ ..100]), _) => run_seeds(first, count, Some(drift)),
        (Err(_), [script]) => Script::run(script).map(|script| script.transcript),
        _ => {
            eprintln!("usage: raft-sim FIRST COUNT [DRIFT] | raft-sim SCRIPT");
            return ExitCode::from(2);
        }
    };
    let (Ok(text) | Err(text)) = &outcome;
    println!("{}", text.trim_end());
    if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seeds(first: u64, count: u64, drift: Option<u64>) -> Result<String, String> {
    let mut totals = Totals::default();
    for seed in first..first.saturating_add(count) {
        let outcome = match drift {
            Some(drift) => random::run_with_leases(seed, drift, &mut totals),
            None => random::run(seed, &mut totals),
        };
        outcome.map_err(|failure| format!("seed {seed}: {failure}"))?;
    }
    Ok(format!("{count} seeds passed: {totals:?}"))
}
