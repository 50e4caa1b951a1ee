//! The tests that the README's command leaves out with `--skip slow::`.

pub(crate) mod handbook;
