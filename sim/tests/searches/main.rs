//! The searches that take minutes. `cargo test` runs them only with `--test searches`, as `.ci/run simulation` does.

mod explore;
mod planted;
