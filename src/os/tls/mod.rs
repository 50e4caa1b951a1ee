//! TLS: who this node is, whom it believes, and the encryption of single links.
//!
//! It reads its files and does no other I/O: the driver ([`crate`]) moves the bytes.
//!
//! Two kinds of links share a port. Those between members name the protocol `quorate-peer` in their first
//! message (ALPN), and both sides show the certificate of a node. Clients name none, and show a certificate only
//! if they are asked for one.
//!
//! The certificates follow from the cluster's [`Secret`], or are the operator's own.

mod authority;
mod cause;
mod error;
pub mod files;
mod holder;
mod identity;
mod link;
mod names;
mod nodes;
mod options;
mod own;
mod secret;
mod setup;
mod verifier;
mod x509;

pub use authority::{authorities, client_certificate};
pub use cause::flaw;
pub use error::TlsError;
pub use holder::{ExpiryWarnings, Holder};
pub use link::{Link, NO_TLS, TLS_BYTE};
pub use names::HostName;
pub use nodes::Failed;
pub(crate) use nodes::NodeTls;
pub use options::{AskClients, TlsFiles, TlsOptions};
pub use secret::Secret;
pub use setup::{Tls, provider};

#[cfg(test)]
mod tests;
