//! A RESP client, for the commands that talk to nodes.

mod connection;
mod info;
mod json;
pub mod loader;
mod options;
mod remote;
pub mod replies;
mod stream;
mod target;
mod targets;
mod timeout;
mod tls;
mod value;

pub use connection::{Connection, append_request};

pub use info::{Info, Peer, members_by_shard};
pub use json::to_json;
pub use options::{ConnectOptions, LazyOptions, read_password};
pub use remote::{Remote, elements, text_field};
pub use stream::Stream;
pub use target::Target;
pub use targets::Targets;
pub use timeout::BUSY_TIMEOUT;
pub use tls::{Tls, TlsSettings};
pub use value::{BULK_SIZE_MAX, Value};
