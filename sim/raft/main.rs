//! `raft-sim FIRST COUNT` runs so many seeds of the random simulation.

use std::process::ExitCode;

fn main() -> ExitCode {
    let numbers: Result<Vec<u64>, _> = std::env::args().skip(1).map(|word| word.parse()).collect();
    let Ok(&[first, count]) = numbers.as_deref() else {
        eprintln!("usage: raft-sim FIRST COUNT");
        return ExitCode::from(2);
    };
    let mut totals = raft_sim::random::Totals::default();
    for seed in first..first.saturating_add(count) {
        if let Err(failure) = raft_sim::random::run(seed, &mut totals) {
            println!("seed {seed}: {failure}");
            return ExitCode::FAILURE;
        }
    }
    println!("{count} seeds passed: {totals:?}");
    ExitCode::SUCCESS
}
