//! Backups and the history of a cluster: writing, checking, listing and restoring them.
//!
//! Each subcommand is a struct of options, whose `run` does the work and prints the result.
//!
//! | type | does |
//! |---|---|
//! | [`Backup`] | copies a cluster or a data directory into a file, as it is now or as it was [`Before`] some point |
//! | [`Verify`] | checks a backup, a data directory or an archive |
//! | [`History`] | lists flushes, mass deletions or the changes of keys |
//! | [`Undo`] | takes back one of these in a running cluster |
//! | [`Restore`] | writes a [`Selection`] of a backup or an archive to a data directory, a cluster or an RDB file |
//!
//! The folder `backup` also reads backups, directories and histories for the others. The formats belong to
//! [`log::backup`] and [`node::backup`]. `docs/reference/backups.md` and `history.md` have the rules.

mod backup;
mod history;
mod large_key;
mod points;
mod restore;

pub use backup::{
    Backup, Before,
    archive::{Founder, NodeArchive},
    copy_keys,
    verify::Verify,
};
pub use history::{History, undo::Undo};
pub use points::parse_point;
pub use restore::{Restore, Selection, check_restore_has_ended};
