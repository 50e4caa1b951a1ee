//! The reserved mio tokens of a reactor. Socket tokens count up from zero, and these count down from `usize::MAX`.

use mio::Token;

pub(super) const WAKER: Token = Token(usize::MAX);
pub(super) const SIGNALS: Token = Token(usize::MAX - 1);
pub(super) const LISTENERS: Token = Token(usize::MAX - 2);
/// Number of tokens at the top of the range that are not used for sockets.
pub(super) const RESERVED: usize = 60;
/// Maximum number of listeners of a reactor.
pub(super) const LISTENERS_MAX: usize = RESERVED - 2;
