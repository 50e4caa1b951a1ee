//! As much HTTP as monitoring needs: one GET or HEAD on a connection, which is then closed.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use memchr::memchr;

use super::reply::ReplyWriter;

/// Maximum bytes of a request. It is generous because browsers send all cookies of a host, whatever its port.
const REQUEST_SIZE_MAX: usize = 32 * 1024;
const HEADERS_MAX: usize = 100;

/// Headers of every response. They make a browser run only the page's own script, and load nothing from elsewhere.
const HEADERS: &str = "Cache-Control: no-store\r\nConnection: close\r\nX-Content-Type-Options: nosniff\r\n\
    Content-Security-Policy: default-src 'self'; style-src 'unsafe-inline'; img-src data:\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Page {
    Home,
    Script,
    Status,
    Metrics,
    Health,
    Ready,
}

impl Page {
    /// Returns the commands that a user must be allowed to run in order to see this page.
    pub const fn commands(self) -> &'static [&'static str] {
        match self {
            Self::Home | Self::Script | Self::Status => &["status", "info"],
            Self::Metrics => &["info"],
            Self::Health | Self::Ready => &["ping"],
        }
    }

    fn at(target: &str) -> Option<Self> {
        Some(match target.split('?').next()? {
            "/" => Self::Home,
            "/status.js" => Self::Script,
            "/status.json" => Self::Status,
            "/metrics" => Self::Metrics,
            "/healthz" => Self::Health,
            "/readyz" => Self::Ready,
            _ => return None,
        })
    }

    const fn content_type(self) -> &'static str {
        match self {
            Self::Home => "text/html",
            Self::Script => "text/javascript",
            Self::Status => "application/json",
            Self::Metrics => "text/plain; version=0.0.4",
            Self::Health | Self::Ready => "text/plain",
        }
    }
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Get {
    pub page: Page,
    /// Whether the page must hide the addresses and names of clients.
    pub hides_clients: bool,
    /// Whether the method is HEAD.
    without_body: bool,
}

/// An HTTP error response: its status, and a human-readable explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal<'a>(&'static str, &'a str);

impl<'a> Refusal<'a> {
    pub const LOGIN: Self = Self(
        "401 Unauthorized",
        "log in with the name and the password of a user, such as default",
    );
    const MALFORMED: Self = Self("400 Bad Request", "this is no HTTP request");
    const METHOD: Self = Self("405 Method Not Allowed", "only GET and HEAD are served");
    const NO_PAGE: Self =
        Self("404 Not Found", "the pages are /, /status.json, /metrics, /healthz and /readyz");
    const TOO_LARGE: Self = Self("431 Request Header Fields Too Large", "the request is too large");

    pub const fn forbidden(why: &'a str) -> Self {
        Self("403 Forbidden", why)
    }

    pub const fn unavailable(why: &'a str) -> Self {
        Self("503 Service Unavailable", why)
    }
}

impl Get {
    pub fn answer(self, reply: &mut ReplyWriter<'_>, body: &str) {
        self.write(reply, "200 OK", self.page.content_type(), "", body);
    }

    pub fn refuse(self, reply: &mut ReplyWriter<'_>, refusal: Refusal<'_>) {
        let header = match refusal {
            Refusal::LOGIN => "WWW-Authenticate: Basic realm=\"quorate\", charset=\"UTF-8\"\r\n",
            Refusal::METHOD => "Allow: GET, HEAD\r\n",
            _ => "",
        };
        self.write(reply, refusal.0, "text/plain", header, &format!("{}\n", refusal.1));
    }

    fn write(self, reply: &mut ReplyWriter<'_>, status: &str, kind: &str, more: &str, body: &str) {
        let content =
            format!("Content-Type: {kind}; charset=utf-8\r\nContent-Length: {}", body.len());
        reply.raw(format!("HTTP/1.1 {status}\r\n{content}\r\n{HEADERS}{more}\r\n").as_bytes());
        if !self.without_body {
            reply.raw(body.as_bytes());
        }
    }
}

/// A complete request.
#[derive(Debug)]
pub struct Request {
    pub get: Get,
    /// Why the request can't be served to any user, if so.
    pub refusal: Option<Refusal<'static>>,
    /// The user and the password of basic authentication.
    pub login: Option<(Vec<u8>, Vec<u8>)>,
}

/// Whether `bytes` begin with the request line of an HTTP GET or HEAD. Such a line is not a valid Redis command.
pub fn begins_request(bytes: &[u8], line_size_max: usize) -> bool {
    let line = || bytes.get(..memchr(b'\n', bytes).filter(|end| *end < line_size_max)?);
    (bytes.starts_with(b"GET /") || bytes.starts_with(b"HEAD /"))
        && line()
            .map(<[u8]>::trim_ascii_end)
            .is_some_and(|line| line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0"))
}

/// Parses an HTTP request. Returns `None` while it is incomplete.
pub fn parse(bytes: &[u8]) -> Option<Request> {
    let bytes = bytes.get(..REQUEST_SIZE_MAX).unwrap_or(bytes);
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    let page = match head.parse(bytes) {
        Ok(httparse::Status::Partial) if bytes.len() < REQUEST_SIZE_MAX => return None,
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            Err(Refusal::TOO_LARGE)
        }
        Err(_) => Err(Refusal::MALFORMED),
        Ok(_) if !matches!(head.method, Some("GET" | "HEAD")) => Err(Refusal::METHOD),
        Ok(_) => head.path.and_then(Page::at).ok_or(Refusal::NO_PAGE),
    };
    let get = Get {
        page: page.unwrap_or(Page::Home),
        hides_clients: false,
        without_body: head.method == Some("HEAD"),
    };
    let login =
        head.headers.iter().find(|header| header.name.eq_ignore_ascii_case("authorization"));
    Some(Request { get, refusal: page.err(), login: login.and_then(|header| basic(header.value)) })
}

fn basic(value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = value.split_at_checked("basic ".len())?;
    let both = STANDARD.decode(encoded.trim_ascii()).ok();
    let mut user = both.filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
    let password = user.split_off(memchr(b':', &user)? + 1);
    user.pop();
    Some((user, password))
}
