//! The mio tokens of a reactor. Those of sockets count up from zero, these count down from the top.

use mio::Token;

pub(super) const WAKER: Token = Token(usize::MAX);
pub(super) const SIGNALS: Token = Token(usize::MAX - 1);
pub(super) const LISTENERS: Token = Token(usize::MAX - 2);
/// So many tokens at the top are not those of sockets.
pub(super) const RESERVED: usize = 45;
/// A reactor has so many listeners at most.
pub(super) const LISTENERS_MAX: usize = RESERVED - 2;
