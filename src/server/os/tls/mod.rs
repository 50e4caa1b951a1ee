//! TLS: this node's identity, whom it trusts, and the encryption of individual links.
//!
//! This module reads its files and does no other I/O: the driver ([`crate`]) moves the bytes.
//!
//! Two kinds of links share a port. Links between members name the protocol `quorate-peer` in their first message
//! (ALPN), and both sides present a node certificate. Clients name no protocol, and present a certificate only if they
//! are asked for one.
//!
//! The certificates are either derived from the cluster's [`Secret`], or provided by the operator.

mod authority;
mod client_certificate;
mod error;
mod explain;
pub mod files;
mod identity;
mod link;
mod names;
mod nodes;
mod options;
mod provided;
mod secret;
mod setup;
mod verifier;
mod x509;

pub use authority::{authorities, client_certificate};
pub use client_certificate::{ClientCertificate, ExpiryWarnings};
pub use error::TlsError;
pub use explain::{bare_name, certificate_problem};
pub use link::{Link, NO_TLS, TLS_BYTE};
pub use names::HostName;
pub use nodes::LinkError;
pub(crate) use nodes::NodeTls;
pub use options::{ClientAuth, TlsFiles, TlsOptions};
pub use secret::Secret;
pub use setup::{Tls, provider};

#[cfg(test)]
mod tests;
