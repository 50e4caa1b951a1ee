//! The address of a server as users write it, and how to connect to it.

use std::{
    io,
    net::{Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _},
    os::fd::OwnedFd,
    sync::mpsc,
    thread,
    time::Duration,
};

use base::address::{Address, without_password};
use tool::{
    Failure,
    runtime::{self, Socket},
};

use crate::timeout::{describe, timeout_error};

/// The port of an address without one.
const DEFAULT_PORT: u16 = 9000;
/// What the URL of a Unix socket begins with.
const UNIX_SCHEME: &str = "unix://";

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub host: String,
    pub port: u16,
    /// The path of a Unix socket. With one, the host is localhost and the port is 0.
    pub unix_socket: Option<String>,
    /// The credentials in the URL. The next two fields also come from the URL.
    pub(crate) login: Option<Credentials>,
    pub database: Option<u16>,
    pub(crate) tls: Option<bool>,
}

impl Target {
    pub fn parse(text: &str) -> Result<Self, Failure> {
        Self::parse_with(text, None)
    }

    /// Parses an address or a URL. `port` is the value of `--port`, if that is given.
    pub fn parse_with(text: &str, port: Option<u16>) -> Result<Self, Failure> {
        let refuse = |error: &dyn std::fmt::Display| {
            let shown = without_password(text);
            Failure::Refused(format!("bad address {shown:?}: {error}"))
        };
        if let Some(path) = text.trim().strip_prefix(UNIX_SCHEME) {
            if !path.starts_with('/') || path.contains('?') || port.is_some() {
                return Err(refuse(&"write unix:///PATH, without a login, a port or options"));
            }
            let (host, unix_socket) = ("localhost".to_owned(), Some(path.to_owned()));
            return Ok(Self { host, port: 0, unix_socket, login: None, database: None, tls: None });
        }
        // If the port is given separately, no part of a bare IPv6 address can be meant as the port.
        let bracketed = text.parse::<Ipv6Addr>().ok().filter(|_| port.is_some());
        let address = bracketed.map_or_else(|| text.to_owned(), |ip| format!("[{ip}]"));
        let address = Address::parse(&address).map_err(|error| refuse(&error))?;
        let Address { host, port: own, user, password, database, tls } = address;
        let port = match (own, port) {
            (Some(own), Some(port)) if own != port => {
                return Err(refuse(&format_args!("its port is {own}, but --port is {port}")));
            }
            (own, port) => own.or(port).unwrap_or(DEFAULT_PORT),
        };
        let login = password.map(|password| Credentials { user, password });
        Ok(Self { host, port, unix_socket: None, login, database, tls })
    }

    /// Returns the failure for an I/O error with this server, with a hint at the likely cause.
    pub fn unreachable(&self, error: &io::Error) -> Failure {
        let hint = match error.kind() {
            io::ErrorKind::ConnectionRefused => "; is a node running there?",
            io::ErrorKind::TimedOut => "; it may be frozen, overloaded or cut off",
            _ => "",
        };
        Failure::Remote(format!("can't talk to {self}: {error}{hint}"))
    }

    /// Connects to the first address of the host that accepts. `timeout` applies to each address.
    ///
    /// A connection to a Unix socket is returned as a `TcpStream` too: reads, writes and their timeouts are the same
    /// for all stream sockets.
    pub fn dial(&self, timeout: Duration) -> io::Result<Box<dyn Socket>> {
        if let Some(simulator) = runtime::simulator() {
            return simulator.connect(&self.host, self.port, timeout);
        }
        if let Some(path) = &self.unix_socket {
            // Unlike a blocking connect, this one fails at once if the server's backlog is full.
            let stream = TcpStream::from(OwnedFd::from(mio::net::UnixStream::connect(path)?));
            stream.set_nonblocking(false)?;
            return Ok(Box::new(stream));
        }
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
        for address in self.resolve(timeout)? {
            match TcpStream::connect_timeout(&address, timeout) {
                Ok(stream) => {
                    stream.set_nodelay(true)?;
                    return Ok(Box::new(stream));
                }
                Err(error) => last = describe(error, timeout),
            }
        }
        Err(last)
    }

    /// Resolves the host name. That happens on a separate thread, because a program can't set a timeout for the
    /// system's resolver.
    fn resolve(&self, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = self.host.parse() {
            return Ok(vec![SocketAddr::new(ip, self.port)]);
        }
        let (name, (sender, found)) = ((self.host.clone(), self.port), mpsc::channel());
        thread::Builder::new().spawn(move || sender.send(name.to_socket_addrs()))?;
        let found = found.recv_timeout(timeout).map_err(|_| {
            io::Error::other(format!("the name server gave {}", timeout_error(timeout)))
        })?;
        Ok(found?.collect())
    }
}

/// A user and a password to log in with.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    /// `None` means the default user.
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

/// Omits the password.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials({:?})", self.user)
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(path) = &self.unix_socket {
            return write!(f, "{UNIX_SCHEME}{path}");
        }
        if self.host.contains(':') {
            return write!(f, "[{}]:{}", self.host, self.port);
        }
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_target_is_parsed() {
        for (text, port, shown) in [
            ("localhost:7000", None, "localhost:7000"),
            ("db1", None, "db1:9000"),
            ("db1", Some(7000), "db1:7000"),
            ("7000", Some(7000), "localhost:7000"),
            ("[::1]:7000", None, "[::1]:7000"),
            ("::1", None, "[::1]:9000"),
            ("2001:db8::5:1", Some(7000), "[2001:db8::5:1]:7000"),
            ("redis://u:p@db1:7000/2", None, "db1:7000"),
            ("unix:///run/quorate.sock", None, "unix:///run/quorate.sock"),
        ] {
            let target = Target::parse_with(text, port).expect(text);
            assert_eq!(target.to_string(), shown);
            assert_eq!(target.login.is_some(), text.contains('@'));
            assert_eq!(target.database, text.ends_with("/2").then_some(2));
        }
        for (text, port) in [
            ("127.1", None),
            ("2001:db8::5:1", None),
            ("db1:7000", Some(7001)),
            ("unix://quorate.sock", None),
            ("unix:///run/quorate.sock", Some(7000)),
        ] {
            let error = Target::parse_with(text, port).expect_err(text).to_string();
            assert!(error.starts_with(&format!("bad address {text:?}: ")), "{error}");
        }
    }
}
