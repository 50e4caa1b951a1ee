//! A RESP client, for the commands that talk to nodes.

mod connection;
mod defaults;
mod flags;
mod info;
mod json;
mod level;
pub(crate) mod login;
mod options;
pub(crate) mod replies;
mod source_login;
mod stream;
mod target;
mod targets;
mod timeout;
mod tls;
mod value;

pub(super) use connection::{Connection, append_request};

pub(super) use info::{Info, Peer, members_by_shard};
pub(super) use json::to_json;
pub(super) use level::Level;
pub(super) use login::Login;
pub(super) use options::{ConnectOptions, LazyOptions, read_password};
pub(super) use source_login::SourceLogin;
pub(super) use stream::Stream;
pub(super) use target::Target;
pub(super) use targets::Targets;
pub(super) use timeout::BUSY_TIMEOUT;
pub(super) use tls::TlsSettings;
pub(super) use value::{BULK_SIZE_MAX, Value};
