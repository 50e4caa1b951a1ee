//! To be written.

pub(in crate::command) const ROWS: &[crate::command::spec::Spec] = &[];
