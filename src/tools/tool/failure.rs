//! Why a command failed: the text for the user and the exit code.

use std::{
    fmt,
    io::{self, Write as _},
    process::ExitCode,
};

use base::address::hide_passwords;
use log::{DiskError, OpenError};
use os::{BindError, NodeError, config::ConfigError};

/// Why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// The node can't listen on an address.
    Bind(BindError),
    /// No arguments were given. The text is the help.
    Help(String),
    /// The node can't start, or its disk or the system failed.
    Node(NodeError),
    /// The user must correct something first: a file, a directory, an address.
    Refused(String),
    /// A node did not answer, or its reply was not the expected one.
    Remote(String),
    /// The flags are invalid.
    Usage(String),
}

impl Failure {
    pub fn refused(why: impl fmt::Display) -> Self {
        Self::Refused(why.to_string())
    }

    /// Returns the failure for an I/O error while reading or writing an open file.
    pub fn disk(action: &'static str, file: impl fmt::Display, error: &io::Error) -> Self {
        let full = error.kind() == io::ErrorKind::StorageFull;
        DiskError { action, file: file.to_string(), reason: error.to_string(), full }.into()
    }

    /// Appends `consequence` to the text of a `Refused`. Other failures are returned unchanged.
    pub fn and(self, consequence: &str) -> Self {
        match self {
            Self::Refused(text) => Self::Refused(format!("{text}; {consequence}")),
            other => other,
        }
    }

    /// Prints the failure on stderr.
    pub fn report(&self) {
        // If stderr is closed, the exit code still reports the failure.
        let _ = match self {
            Self::Help(text) => write!(io::stderr(), "{text}"),
            other => writeln!(io::stderr(), "quorate: {other}"),
        };
    }

    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Bind(..) | Self::Help(_) | Self::Refused(_) | Self::Usage(_) => 2.into(),
            Self::Node(
                NodeError::Data { error: OpenError::Disk(_), .. }
                | NodeError::Disk(_)
                | NodeError::Dump(_),
            ) => 3.into(),
            Self::Node(
                NodeError::Data { .. }
                | NodeError::Memory { .. }
                | NodeError::Tls(_)
                | NodeError::Restore(_)
                | NodeError::Spill(_)
                | NodeError::Incompatible { .. },
            ) => 2.into(),
            Self::Node(NodeError::System(_)) | Self::Remote(_) => 1.into(),
        }
    }
}

/// Hides passwords anywhere in the text, because a URL can be given in place of any argument.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hide_passwords(&fmt::from_fn(|f| self.describe(f)).to_string()))
    }
}

impl Failure {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bind(BindError { address, error }) => match (error.kind(), address.port()) {
                (io::ErrorKind::AddrInUse, port) => {
                    write!(f, "port {port} is in use; choose another one, or stop the program ")?;
                    write!(f, "that listens on it")
                }
                (io::ErrorKind::PermissionDenied, port) => {
                    write!(f, "no permission to listen on port {port}; choose one above 1023")
                }
                (io::ErrorKind::AddrNotAvailable, _) => {
                    write!(
                        f,
                        "{} is not an address of this machine; give one that is, or ",
                        address.ip()
                    )?;
                    write!(f, "--listen 0.0.0.0 for all")
                }
                _ => write!(f, "can't listen on {address}: {error}"),
            },
            Self::Node(error) => write!(f, "{error}"),
            Self::Help(text) | Self::Refused(text) | Self::Remote(text) | Self::Usage(text) => {
                f.write_str(text)
            }
        }
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        Self::Node(error)
    }
}

impl From<DiskError> for Failure {
    fn from(error: DiskError) -> Self {
        Self::Node(NodeError::Disk(error))
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Node(NodeError::System(error))
    }
}

impl From<BindError> for Failure {
    fn from(error: BindError) -> Self {
        Self::Bind(error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::refused(error)
    }
}
