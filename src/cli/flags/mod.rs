//! The flags of the subcommands that copy data.

pub(super) mod backup;
pub(super) mod compare;
pub(super) mod history;
pub(super) mod import;
pub(super) mod restore;
pub(super) mod verify;
