//! What Linux offers for sockets beyond POSIX.

use std::io;

use mio::net::TcpStream;
use nix::libc::{MSG_EOR, MSG_NOSIGNAL};
use socket2::SockRef;

/// Makes a TCP socket begin no new segment while it holds `bytes` that it has not sent. 0 restores the default.
pub(crate) fn limit_unsent(stream: &TcpStream, bytes: u32) -> io::Result<()> {
    SockRef::from(stream).set_tcp_notsent_lowat(bytes)
}

/// Writes `bytes`. If the socket takes all of them, the next write begins a new segment.
pub(crate) fn write_and_end_segment(stream: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    SockRef::from(stream).send_with_flags(bytes, MSG_EOR | MSG_NOSIGNAL)
}
