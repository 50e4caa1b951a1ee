//! The exhaustive search of `--explore`.

use std::{
    io::{self, Write},
    time::Instant,
};

use explore::{explore, setups};

/// The default limit on the states of one setup. This many states take a few GiB of memory.
const STATES_MAX: usize = 4_000_000;

/// Searches the small or large setups. Returns whether no invariant was violated.
pub fn search(large: bool, states_max: Option<usize>, out: &mut impl Write) -> io::Result<bool> {
    let setups = if large { setups::LARGE } else { &[setups::SMALL, setups::CHANGES].concat()[..] };
    let (mut states, mut good) = (0, true);
    for setup in setups {
        let began = Instant::now();
        let found = explore(setup, states_max.unwrap_or(STATES_MAX));
        states += found.states;
        writeln!(
            out,
            "{:28} {:8} states, {:8} steps, {:3} deep, {}, {:.1} s",
            setup.name,
            found.states,
            found.steps,
            found.depth,
            if found.complete { "complete" } else { "cut" },
            began.elapsed().as_secs_f64(),
        )?;
        if let Some(violation) = found.violation {
            good = false;
            writeln!(out, "{violation}")?;
        }
    }
    writeln!(out, "{states} states in all")?;
    Ok(good)
}
