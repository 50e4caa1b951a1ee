//! Parses addresses as users write them: `localhost:9000`, `[::1]:9000`, `9000`, `redis://user:password@db1:9000/0`,
//! `rediss://db1`.
//!
//! The parser resolves no names. It rejects spellings that the system's resolver would read as an unintended address:
//! `127.1` as 127.0.0.1, for example.

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
};

use percent_encoding::percent_decode_str;

/// The host of an address that is only a port.
const DEFAULT_HOST: &str = "localhost";
/// The port of a URL that does not give one.
const REDIS_PORT: u16 = 6379;

/// The parts of an address. Only URLs have a user, a password, a database, and say whether TLS is used.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: Option<u16>,
    /// `None` stands for the default user.
    pub user: Option<String>,
    pub password: Option<String>,
    pub database: Option<u16>,
    pub tls: Option<bool>,
}

impl Address {
    /// Parses an address. Spaces around it are ignored.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let text = text.trim();
        match text.split_once("://") {
            // Don't parse this as a host: the error could quote a character of the password.
            None if text.contains('@') => Err(AddressError::Scheme),
            None => Self::of_host(text),
            Some((scheme, rest)) => {
                let tls = match scheme.to_ascii_lowercase().as_str() {
                    "redis" => false,
                    "rediss" => true,
                    _ => return Err(AddressError::Scheme),
                };
                Ok(Self { tls: Some(tls), ..Self::of_url(rest)? })
            }
        }
    }

    /// Parses what follows the scheme.
    fn of_url(rest: &str) -> Result<Self, AddressError> {
        if ["?password=", "&password="].iter().any(|option| rest.contains(option)) {
            return Err(AddressError::Credentials);
        }
        let (credentials, rest) = match rest.rsplit_once('@') {
            Some((credentials, rest)) => (Some(credentials), rest),
            None => (None, rest),
        };
        let (host, database) = rest.split_once('/').unwrap_or((rest, ""));
        let mut address = Self::of_host(host)?;
        address.port = address.port.or(Some(REDIS_PORT));
        if !database.is_empty() {
            address.database = Some(number(database).ok_or(AddressError::Database)?);
        }
        if let Some(credentials) = credentials {
            let (user, password) = credentials.split_once(':').ok_or(AddressError::Credentials)?;
            let decode = |text| {
                let text = percent_decode_str(text).decode_utf8();
                text.map(String::from).map_err(|_| AddressError::Credentials)
            };
            address.user = Some(decode(user)?).filter(|user| !user.is_empty());
            address.password = Some(decode(password)?);
        }
        Ok(address)
    }

    /// Parses `host`, `host:port` or `port`.
    fn of_host(text: &str) -> Result<Self, AddressError> {
        let port_of = |port| number(port).filter(|port| *port > 0).ok_or(AddressError::Port);
        let (host, port) = if let Some(inside) = text.strip_prefix('[') {
            let (host, after) = inside.split_once(']').ok_or(AddressError::Bracket)?;
            if host.split('%').next().is_none_or(|ip| ip.parse::<Ipv6Addr>().is_err()) {
                return Err(AddressError::Ipv6);
            }
            match after.strip_prefix(':') {
                Some(port) => (host, Some(port_of(port)?)),
                None if after.is_empty() => (host, None),
                None => return Err(AddressError::Port),
            }
        } else if text.matches(':').count() > 1 {
            (is_clear_ipv6(text).then_some(text).ok_or(AddressError::Bare)?, None)
        } else if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            (DEFAULT_HOST, Some(port_of(text)?))
        } else {
            let (host, port) = match text.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (text, None),
            };
            check_name(host)?;
            (host, port.map(port_of).transpose()?)
        };
        let host = host.to_owned();
        Ok(Self { host, port, user: None, password: None, database: None, tls: None })
    }
}

/// Splits a list of addresses at its commas, except those in a password.
pub fn split_list(list: &str) -> Vec<&str> {
    let begins_url = |text: &str| {
        text.trim_start().split_once("://").is_some_and(|(scheme, _)| {
            scheme.eq_ignore_ascii_case("redis") || scheme.eq_ignore_ascii_case("rediss")
        })
    };
    let (mut items, mut rest) = (Vec::new(), list);
    loop {
        // The password of an item ends at the last `@` before the next URL.
        let mut commas = rest.match_indices(',').map(|(at, _)| at);
        let next_url = commas.find(|at| begins_url(&rest[at + 1..])).unwrap_or(rest.len());
        let host = rest[..next_url].rfind('@').unwrap_or(0);
        let Some(end) = rest[host..].find(',').map(|at| host + at) else {
            items.push(rest);
            return items;
        };
        items.push(&rest[..end]);
        rest = &rest[end + 1..];
    }
}

/// Returns an address as it was written, but safe for error messages: without user and password, and without anything
/// that may be a password if the address is malformed.
pub fn without_password(text: &str) -> &str {
    // Some client libraries take the password as an option: `db1?password=...`, `db1,password=...`.
    let option = text.to_ascii_lowercase().find("password=");
    let text = option.map_or(text, |at| &text[..at + "password".len()]);
    if let Some((_, host)) = text.rsplit_once('@') {
        return host.split('?').next().unwrap_or_default();
    }
    let text = text.split('?').next().unwrap_or_default();
    // A shell may have cut a URL inside its password.
    let Some((_, rest)) = text.split_once("://") else { return text };
    let host_end = rest.find(']').unwrap_or(0);
    let Some((host, after)) = rest[host_end..].split_once(':') else { return text };
    let has_port = !host.is_empty() && after.split('/').next().and_then(number).is_some();
    if has_port { text } else { &text[..text.len() - after.len() - 1] }
}

/// Returns the message with `***` in place of the user and password of each URL in it.
pub fn hide_passwords(message: &str) -> String {
    let (mut shown, mut rest) = (String::new(), message);
    while let Some((before, after)) = rest.split_once("://") {
        let line = after.lines().next().filter(|line| !line.starts_with(' ')).unwrap_or_default();
        let word = line.split([' ', '"', '\'']).next().unwrap_or_default();
        let url = format!("://{}", word.trim_end_matches([':', ';', ',', '.', ')']));
        let (kept, end) = match line.rfind('@') {
            Some(at) => ("://", at),
            None => (without_password(&url), url.len() - "://".len()),
        };
        let is_whole = kept.len() == "://".len() + end;
        shown.extend([before, kept, if is_whole { "" } else { "***" }]);
        rest = &after[end..];
    }
    shown + rest
}

/// Leaves out the password.
impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Address({:?}, {:?}, {:?})", self.host, self.port, self.database)
    }
}

/// Parses a number that consists of digits only. `str::parse` would accept a plus sign too.
fn number(text: &str) -> Option<u16> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| text.parse().ok()).flatten()
}

/// Whether this is an IPv6 address whose last part can't be meant as a port.
fn is_clear_ipv6(text: &str) -> bool {
    let is_ip = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    let with_port = text.rsplit_once(':').filter(|(ip, port)| is_ip(ip) && number(port).is_some());
    is_ip(text) && with_port.is_none()
}

/// Checks that `host` is a host name, or an IPv4 address with four parts.
fn check_name(host: &str) -> Result<(), AddressError> {
    if host.is_empty() {
        return Err(AddressError::NoHost);
    }
    let fits = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    if let Some(odd) = host.chars().find(|c| !fits(c)) {
        return Err(AddressError::Character(odd));
    }
    // The system's resolver reads any host that ends in a number as an IPv4 address, even with fewer than four parts.
    let last = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    let hex = last.strip_prefix("0x").or_else(|| last.strip_prefix("0X"));
    let is_number = last.bytes().all(|byte| byte.is_ascii_digit())
        || hex.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if is_number && host.parse::<Ipv4Addr>().is_err() {
        return Err(AddressError::Ipv4);
    }
    Ok(())
}

/// What is wrong with an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AddressError {
    /// An IPv6 address without brackets whose last part could be a port.
    Bare,
    Bracket,
    /// This character can't be part of a host name.
    Character(char),
    /// Malformed credentials, such as a single word before the `@`, which could be a user or a password.
    Credentials,
    /// The path of a URL is not a number.
    Database,
    Ipv4,
    Ipv6,
    NoHost,
    NoPort,
    Port,
    /// A URL that begins neither with `redis://` nor with `rediss://`.
    Scheme,
    /// A user, password or database where only host and port are allowed.
    TooMuch,
}

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bare => "put an IPv6 address in brackets",
            Self::Bracket => "the closing bracket is missing",
            Self::Character(odd) => return write!(f, "a host name can't contain {odd:?}"),
            Self::Credentials => "write user:password@ or :password@ before the host",
            Self::Database => "the database after the host must be a number",
            Self::Ipv4 => "an IPv4 address has four numbers from 0 to 255",
            Self::Ipv6 => "the brackets hold no IPv6 address",
            Self::NoHost => "the host is missing",
            Self::NoPort => "the port is missing",
            Self::Port => "the port must be a number from 1 to 65535",
            Self::Scheme => "a URL must begin with redis:// or rediss://",
            Self::TooMuch => "give only host and port here, no user, password or database",
        })
    }
}

impl std::error::Error for AddressError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_is_read() {
        for (text, host, port) in [
            ("localhost:7000", "localhost", Some(7000)),
            ("9000", "localhost", Some(9000)),
            (" db-1.example_a ", "db-1.example_a", None),
            ("10.0.0.1:1", "10.0.0.1", Some(1)),
            ("[::1]:7000", "::1", Some(7000)),
            ("[fe80::1%eth0]", "fe80::1%eth0", None),
            ("::1", "::1", None),
            ("fe80::1", "fe80::1", None),
            ("redis://localhost:9000", "localhost", Some(9000)),
            ("REDIS://[::1]:9000/", "::1", Some(9000)),
            ("redis://db1", "db1", Some(6379)),
            ("\u{a0}localhost:09001", "localhost", Some(9001)),
        ] {
            let Address { host: name, port: number, user, password, database, tls } =
                Address::parse(text).expect(text);
            let has_scheme = text.to_ascii_lowercase().starts_with("redis://");
            assert_eq!(tls, has_scheme.then_some(false), "{text}");
            assert_eq!((name.as_str(), number), (host, port), "{text}");
            assert_eq!((user, password, database), (None, None, None), "{text}");
        }
    }

    #[test]
    fn urls_may_say_who_asks_and_where() {
        let address = Address::parse("redis://ann:p%40ss:w@localhost:9000/2").expect("valid");
        assert_eq!(address.user.as_deref(), Some("ann"));
        assert_eq!(address.password.as_deref(), Some("p@ss:w"));
        assert_eq!((address.port, address.database), (Some(9000), Some(2)));
        assert!(!format!("{address:?}").contains("p@ss"));
        assert_eq!(without_password("redis://:p@ss@db1"), "db1");
        let address = Address::parse("rediss://:secret@9000").expect("valid");
        assert_eq!(address.tls, Some(true));
        assert_eq!((address.user, address.password.as_deref()), (None, Some("secret")));
        assert_eq!((address.host.as_str(), address.port), ("localhost", Some(9000)));
    }

    #[test]
    fn lists_are_not_split_inside_a_password() {
        for items in [
            &["a:1"][..],
            &["a:1", " b:2", ""],
            &["redis://:p,w@a:1", "b:2"],
            &["a:1", "redis://u:,p@,w,@b:2", " REDISS://:x,y@c", "d"],
            &["redis://a:1", "redis://:p,w@b"],
            &["user:p,w@a", "b"],
        ] {
            assert_eq!(split_list(&items.join(",")), items);
        }
    }

    #[test]
    fn messages_show_no_password_of_a_malformed_address() {
        for (text, shown) in [
            ("db1:x", "db1:x"),
            ("redis://db1:9000/x", "redis://db1:9000/x"),
            ("redis://[::1]:9000/x", "redis://[::1]:9000/x"),
            ("ann:se!cret@db1", "db1"),
            ("redis://ann:secret", "redis://ann"),
            ("redis://:12345", "redis://"),
            ("redis://db1:9000?password=se@cret", "redis://db1:9000"),
            ("Password=secret", "Password"),
        ] {
            assert_eq!(without_password(text), shown);
            let error = Address::parse(text).expect_err(text).to_string();
            assert!(!error.contains('!'), "{error}");
        }
        for (text, shown) in [
            ("can't read redis://u:a b@c@db1: no", "can't read redis://***@db1: no"),
            ("can't read redis://u:secret: no", "can't read redis://u***: no"),
            ("see http://db1:9121/.", "see http://db1:9121/."),
            ("a://b\nc@d", "a://b\nc@d"),
            ("use redis:// and write :password@", "use redis:// and write :password@"),
        ] {
            assert_eq!(hide_passwords(text), shown);
        }
    }

    #[test]
    fn what_could_mean_something_else_is_refused() {
        for (text, error) in [
            ("", AddressError::NoHost),
            (":9000", AddressError::NoHost),
            ("0", AddressError::Port),
            ("65536", AddressError::Port),
            ("localhost:", AddressError::Port),
            ("localhost:0", AddressError::Port),
            ("localhost:+9000", AddressError::Port),
            ("localhost:9000/0", AddressError::Port),
            ("127.1", AddressError::Ipv4),
            ("127.1:9000", AddressError::Ipv4),
            ("9000.:9000", AddressError::Ipv4),
            ("0x7f000001", AddressError::Ipv4),
            ("010.0.0.1", AddressError::Ipv4),
            ("256.0.0.1", AddressError::Ipv4),
            ("::1:9000", AddressError::Bare),
            ("a:b:c", AddressError::Bare),
            ("[::1", AddressError::Bracket),
            ("[localhost]:9000", AddressError::Ipv6),
            ("[::1]9000", AddressError::Port),
            ("local host", AddressError::Character(' ')),
            ("\u{201c}db1\u{201d}", AddressError::Character('\u{201c}')),
            ("http://db1", AddressError::Scheme),
            ("redis://db1/x", AddressError::Database),
            ("redis://ann@db1", AddressError::Credentials),
        ] {
            assert_eq!(Address::parse(text), Err(error), "{text:?}");
        }
    }
}
