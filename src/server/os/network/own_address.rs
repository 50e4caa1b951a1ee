//! Finds this machine's own addresses: those that a node should listen on, and its own entries in a list of members.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use super::resolver::addresses_of;
use base::{
    address::{Address, AddressError, without_password},
    members::{MEMBERS_MAX, MemberAddress},
};

/// The timeout for resolving the names of members. A lookup takes half a minute if the name server is down.
const LOOKUP_MAX: Duration = Duration::from_secs(5);

/// Parses the addresses that a node should listen on, and resolves host names. Addresses without a port get port 0.
///
/// # Errors
///
/// If an address is malformed or does not resolve, or if it is a host name that other machines use for this one but
/// that resolves to loopback here.
pub fn listen_addresses(addresses: &[String]) -> Result<Vec<SocketAddr>, ListenError> {
    let mut all = Vec::new();
    for text in addresses {
        let failed = |kind| ListenError { address: without_password(text).to_owned(), kind };
        let Address { host, port, password, database, .. } =
            Address::parse(text).map_err(|error| failed(ListenErrorKind::Malformed(error)))?;
        if password.is_some() || database.is_some() {
            return Err(failed(ListenErrorKind::Malformed(AddressError::TooMuch)));
        }
        let port = port.unwrap_or_default();
        let found = match host.parse::<IpAddr>() {
            Ok(ip) => vec![SocketAddr::new(ip, port)],
            Err(_) => addresses_of(&host, port)
                .map_err(|error| failed(ListenErrorKind::NotFound(error)))?,
        };
        let is_name = host.parse::<IpAddr>().is_err() && !host.eq_ignore_ascii_case("localhost");
        match found.first() {
            Some(first) if is_name && found.iter().all(|found| found.ip().is_loopback()) => {
                return Err(failed(ListenErrorKind::Loopback(first.ip())));
            }
            _ => all.extend(found),
        }
    }
    Ok(all)
}

/// The members whose addresses belong to this machine.
#[derive(Debug, PartialEq, Eq)]
pub struct OwnMembers {
    pub own: Vec<String>,
    /// The members whose names could not be resolved, and which may therefore be this machine too.
    pub unknown: Vec<String>,
}

/// Finds the members that have an address of this machine and one of `ports`.
pub fn own_members(members: &[String], ports: &[u16]) -> OwnMembers {
    let (sender, found) = mpsc::channel();
    // Malformed addresses are skipped here. They are reported when the cluster is formed.
    let members = members.iter().filter_map(|member| MemberAddress::parse(member).ok());
    let members: Vec<_> =
        members.filter(|member| ports.contains(&member.port())).take(MEMBERS_MAX).collect();
    let mut unknown: Vec<String> = members.iter().map(ToString::to_string).collect();
    for member in members {
        let sender = sender.clone();
        let resolve = move || {
            let is_own = match &member {
                MemberAddress::Ip(address) => Ok(is_own(address.ip())),
                MemberAddress::Name(host, port) => addresses_of(host, *port)
                    .map(|found| found.iter().any(|address| is_own(address.ip()))),
            };
            // The receiver is gone if the lookup has timed out.
            let _ = is_own.map(|is_own| sender.send((member.to_string(), is_own)));
        };
        if thread::Builder::new().name("resolver".to_owned()).spawn(resolve).is_err() {
            break;
        }
    }
    drop(sender);
    let until = Instant::now() + LOOKUP_MAX;
    let next = || found.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
    let mut own = Vec::new();
    for (member, is_own) in std::iter::from_fn(next) {
        unknown.retain(|unknown| *unknown != member);
        own.extend(is_own.then_some(member));
    }
    own.sort();
    own.dedup();
    OwnMembers { own, unknown }
}

/// Whether `ip` is an address of this machine. Only then can a socket bind to it.
fn is_own(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Why a node can't listen where it is told to.
#[derive(Debug)]
pub struct ListenError {
    address: String,
    kind: ListenErrorKind,
}

#[derive(Debug)]
enum ListenErrorKind {
    /// The host name resolves to this loopback address on this machine.
    Loopback(IpAddr),
    Malformed(AddressError),
    NotFound(io::Error),
}

impl ListenError {
    /// Whether the error may be temporary: a name did not resolve, but might on a later start.
    pub const fn is_temporary(&self) -> bool {
        matches!(self.kind, ListenErrorKind::NotFound(_))
    }
}

impl fmt::Display for ListenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        match &self.kind {
            ListenErrorKind::Loopback(ip) => {
                write!(
                    f,
                    "can't listen on {address} for other machines: on this one the name resolves to {ip} "
                )?;
                write!(f, "(see /etc/hosts); give the IP address, or 0.0.0.0 for all")
            }
            ListenErrorKind::Malformed(error) => {
                write!(
                    f,
                    "bad address {address:?} in --listen: {error}; expected an address of this machine "
                )?;
                write!(f, "like 10.0.0.1, db1 or [2001:db8::1]:7000, or 0.0.0.0 or [::] for all")
            }
            ListenErrorKind::NotFound(error) => {
                write!(f, "can't find the address of {address} in --listen: {error}")
            }
        }
    }
}

impl std::error::Error for ListenError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_finds_itself_in_a_list() {
        // The second address is reserved for documentation, so no machine has it.
        let list =
            ["127.0.0.5:9000", "198.51.100.1:9000", "localhost:9001", "x"].map(str::to_owned);
        assert_eq!(own_members(&list, &[9000]).own, ["127.0.0.5:9000"]);
        assert_eq!(own_members(&list, &[9000, 9001]).own, ["127.0.0.5:9000", "localhost:9001"]);
        assert_eq!(own_members(&list, &[9002]).own, [""; 0]);
    }

    #[test]
    fn where_to_listen_may_be_written_in_many_ways() {
        let listen = |text: &str| listen_addresses(&[text.to_owned()]);
        for (text, address) in [
            ("0.0.0.0", "0.0.0.0:0"),
            ("::", "[::]:0"),
            ("[::]:7000", "[::]:7000"),
            ("198.51.100.1:7000", "198.51.100.1:7000"),
        ] {
            let address = address.parse().expect("valid");
            assert_eq!(listen(text).expect(text), [address], "{text}");
        }
        for (text, problem) in [
            ("*", "a host name can't contain '*'; expected"),
            ("127.1", "four numbers"),
            ("redis://:secret@198.51.100.1", "no user, password or database"),
        ] {
            let error = listen(text).expect_err(problem).to_string();
            assert!(error.contains(problem) && !error.contains("secret"), "{error}");
        }
    }
}
