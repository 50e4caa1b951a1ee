//! A request on its way through a connection.

use base::proto::{Args, Style};
use data::{
    command::{Command, CommandError, Spec},
    store::Key,
};

/// A request as the parser has left it.
#[derive(Clone, Copy)]
pub(super) struct Parsed<'a> {
    /// None if it names no command, or has too few or too many words for it.
    pub(super) called: Option<&'static Spec>,
    pub(super) args: Args<'a>,
    pub(super) command: &'a Result<Command<'a>, CommandError<'a>>,
    /// What [`super::Host::prefetch`] made of its likely key.
    pub(super) hashed: Option<&'a Key<'a>>,
    pub(super) style: Style,
}
