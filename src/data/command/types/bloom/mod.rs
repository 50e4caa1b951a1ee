//! A type without commands so far.

pub(super) mod descriptor;

const ROWS: &[crate::command::spec::Spec] = &[];
