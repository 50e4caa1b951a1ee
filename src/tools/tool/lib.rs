//! What all subcommands share: how they fail, what they print, and the files that users name.
//!
//! A [`Failure`] has the text for the user and the exit code, and [`strict`] makes one of what was skipped. Results go
//! to stdout through [`output`], some as a [`table`]; warnings and the [`Progress`] line go to stderr. The
//! [`runtime`] lets a simulator replace the operating system. This crate knows nothing of flags or of servers.

mod failure;
pub mod files;
pub mod output;
mod progress;
pub mod runtime;
pub mod strict;
pub mod table;

pub use failure::Failure;
pub use progress::Progress;
