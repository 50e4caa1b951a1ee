//! To be written.

pub(in crate::command) const ROWS: &[crate::command::spec::Spec] = &[];
pub(in crate::command) const SUBCOMMANDS: &[crate::command::spec::Spec] = &[];
