//! The manual and the README match the program.
//!
//! `UPDATE_DOCS=1 cargo test --test docs` updates the sessions and the lists of commands. Review the difference.

mod claims;
mod commands;
mod links;
mod mentions;
mod names;
mod pages;
mod sessions;
mod weaker;
