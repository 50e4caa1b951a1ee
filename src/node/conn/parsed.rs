//! A parsed request, as it is passed around within a connection.

use base::proto::{Args, Style};
use data::{
    command::{Command, CommandError, Spec},
    store::Key,
};

/// A request as the parser has produced it.
#[derive(Clone, Copy)]
pub(super) struct Parsed<'a> {
    /// The command, or `None` if the request names no command or has the wrong number of arguments for it.
    pub(super) called: Option<&'static Spec>,
    pub(super) args: Args<'a>,
    pub(super) command: &'a Result<Command<'a>, CommandError<'a>>,
    /// The likely key of the request, as hashed by [`super::Host::prefetch`].
    pub(super) hashed: Option<&'a Key<'a>>,
    pub(super) style: Style,
}
