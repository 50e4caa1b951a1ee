//! Chooses the proxy for a server by the variables that curl and Amazon's tools read.
//!
//! `ureq` would take any of those variables for any scheme, and lets a name in `NO_PROXY` cover no subdomains.

use std::{io, net::Ipv4Addr};

use ureq::{Proxy, ProxyProtocol};
use url::{Host, Url};

use crate::http::{Variables, invalid};

/// Returns `None` if the server is reached directly. SOCKS proxies are not used.
pub(crate) fn proxy_for(server: &Url, variables: Variables<'_>) -> io::Result<Option<Proxy>> {
    let value =
        |name: &str| variables.value(name).or_else(|| variables.value(&name.to_uppercase()));
    let name = format!("{}_proxy", server.scheme());
    let Some(address) = value(&name).or_else(|| value("all_proxy")) else { return Ok(None) };
    let exceptions = value("no_proxy").unwrap_or_default().to_lowercase();
    let host = server.host_str().unwrap_or_default().trim_matches(['[', ']']);
    if is_loopback(server) || exceptions.split(',').any(|entry| covers(entry.trim(), host)) {
        return Ok(None);
    }
    // The error does not quote the address, which may have a password.
    let proxy = Proxy::new(&address).map_err(|_| {
        invalid(&format!("{} must have the form http://HOST:PORT", name.to_uppercase()))
    })?;
    Ok(matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https).then_some(proxy))
}

pub(crate) fn is_loopback(server: &Url) -> bool {
    match server.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        name => name == Some(Host::Domain("localhost")),
    }
}

/// Whether an entry of `NO_PROXY` names the host, a domain above it, or its IPv4 network.
fn covers(entry: &str, host: &str) -> bool {
    if let Some(start) = entry.strip_suffix('*') {
        return host.starts_with(start);
    }
    if let Some((network, bits)) = entry.split_once('/') {
        let parsed = (network.parse::<Ipv4Addr>(), host.parse::<Ipv4Addr>(), bits.parse::<u32>());
        let (Ok(network), Ok(host), Ok(bits)) = parsed else { return false };
        return (network.to_bits() ^ host.to_bits()).leading_zeros() >= bits;
    }
    let domain = entry.trim_start_matches(['*', '.']).trim_matches(['[', ']']);
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
