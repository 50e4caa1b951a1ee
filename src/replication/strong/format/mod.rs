//! The stored formats of the strong databases.
//!
//! | module | what it owns |
//! |---|---|
//! | `notes` | what an entry contains besides changes, such as the replies to forwarded requests |
//! | `parts` | the log, checkpoints and snapshots |
//! | `outline` | the positions in those parts, for the archive in S3 |
//! | `pieces` | large values in checkpoints, snapshots, backups and slot moves |
//! | `backup` | the snapshot in a backup |
//! | `replay` | reading a directory without a node |
//! | `timeline` | reading the history of a directory up to a time or a position |

pub(crate) mod backup;
pub(crate) mod notes;
pub(crate) mod outline;
pub(crate) mod parts;
pub(crate) mod pieces;
pub(crate) mod replay;
pub(crate) mod timeline;
