//! What can be wrong with a request.

use std::fmt;

use super::typed::Lookalike;
/// What is wrong with a request. The texts are those of Redis, where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// A line of more than `max` words.
    ArgumentCount {
        max: usize,
    },
    /// The bytes after a bulk string are not CRLF.
    BulkEnd,
    /// The line with a bulk string's length does not end.
    BulkHeader,
    /// A bulk string's length is negative or not a number.
    BulkLength,
    /// An element of a request is not a bulk string but starts with this byte.
    BulkSigil(u8),
    /// A bulk string is declared with `size` bytes, which is more than `max`.
    BulkSize {
        size: usize,
        max: usize,
    },
    /// A comment continues after a CR. This is probably a file with CR line ends, which would be skipped entirely.
    CrInComment,
    /// An HTTP request, as a browser sends when a web page makes it connect to this port.
    Http,
    /// A line of more than `max` bytes.
    LineSize {
        max: usize,
    },
    /// An array of more than `max` elements.
    MultibulkCount {
        max: usize,
    },
    /// The line with an array's count does not end.
    MultibulkHeader,
    /// A character outside quotes that looks like a quote or a space.
    Lookalike(Lookalike),
    /// An array's count is not a number.
    MultibulkLength,
    /// The process has no memory for a request. If nothing else were in progress, it would have enough for `max` bytes.
    NoMemory {
        max: usize,
    },
    /// A quote is not closed, or closed within a word.
    Quotes,
    /// The declared sizes make a request of more than `max` bytes.
    RequestSize {
        max: usize,
    },
    Tls,
    /// A transaction with its watched keys would have more than `max` bytes.
    TransactionSize {
        max: usize,
    },
    /// A client that has not authenticated sends an array ("multibulk") or a string ("bulk") that is too large.
    Unauthenticated(&'static str),
    /// Text in UTF-16, as some Windows programs write it.
    Utf16,
}

impl RequestError {
    /// Converts the error for a client that has not authenticated yet, and so has lower limits.
    #[must_use]
    pub const fn before_login(self) -> Self {
        match self {
            Self::MultibulkCount { .. } => Self::Unauthenticated("multibulk"),
            Self::BulkSize { .. } | Self::RequestSize { .. } => Self::Unauthenticated("bulk"),
            other => other,
        }
    }

    /// Returns advice on how to fix the request, if there is any.
    pub const fn hint(self) -> Option<&'static str> {
        match self {
            Self::Quotes => {
                Some("close each quote and put a space behind it; \\\" is a quote within quotes")
            }
            Self::Lookalike(Lookalike::Quote(_)) => {
                Some("use straight quotes; a value that has curly ones goes between them")
            }
            Self::Lookalike(Lookalike::Nothing(_)) => {
                Some("leave it out; a value that has it goes in straight quotes")
            }
            Self::Lookalike(Lookalike::Space(_)) => {
                Some("type a plain space; a value that has this one goes in straight quotes")
            }
            Self::CrInComment => Some("lines must end with LF or CRLF"),
            Self::Unauthenticated(_) => Some("log in first, with AUTH"),
            Self::Utf16 => Some("save the file as UTF-8"),
            _ => None,
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoMemory { .. } => "OOM ",
            Self::TransactionSize { .. } => "ERR ",
            _ => "ERR Protocol error: ",
        })?;
        match *self {
            Self::ArgumentCount { max } => {
                write!(f, "too many arguments; a request has at most {max}")
            }
            Self::BulkEnd => f.write_str("expected CRLF after a bulk string"),
            Self::BulkHeader => f.write_str("too big bulk count string"),
            Self::BulkLength => f.write_str("invalid bulk length"),
            // Like Redis, which shows the end of a line as a space.
            Self::BulkSigil(b'\r' | b'\n') => f.write_str("expected '$', got ' '"),
            Self::BulkSigil(got) => write!(f, "expected '$', got '{}'", got.escape_ascii()),
            Self::BulkSize { max, .. } => {
                write!(
                    f,
                    "invalid bulk length; an argument has at most {max} bytes (proto-max-bulk-len)"
                )
            }
            Self::CrInComment => f.write_str("a comment goes on after a CR"),
            Self::Http => f.write_str("this looks like an HTTP request"),
            Self::LineSize { max } => {
                write!(f, "too big inline request; a line has at most {max} bytes")
            }
            Self::Lookalike(found) => found.fmt(f),
            Self::MultibulkCount { max } => {
                write!(f, "invalid multibulk length; a request has at most {max} arguments")
            }
            Self::MultibulkHeader => f.write_str("too big mbulk count string"),
            Self::MultibulkLength => f.write_str("invalid multibulk length"),
            Self::NoMemory { max } => write!(
                f,
                "no memory for this request; nothing written. Besides the data, max-process-memory leaves room for \
                 {max} bytes of requests at a time"
            ),
            Self::Quotes => f.write_str("unbalanced quotes in request"),
            Self::RequestSize { max } => {
                write!(
                    f,
                    "invalid bulk length; a request has at most {max} bytes (client-query-buffer-limit)"
                )
            }
            Self::Tls => f.write_str("TLS is not offered on this port"),
            Self::TransactionSize { max } => {
                write!(
                    f,
                    "a transaction with its watched keys has at most {max} bytes (client-query-buffer-limit)"
                )
            }
            Self::Unauthenticated(what) => write!(f, "unauthenticated {what} length"),
            Self::Utf16 => f.write_str("this is text in UTF-16"),
        }
    }
}

impl std::error::Error for RequestError {}
