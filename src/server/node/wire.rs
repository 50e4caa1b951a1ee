//! The protocol between members, for drivers and simulations that read or write it themselves.

pub use net::wire::*;
pub(crate) use net::{answers, horizon, identities, membership, opening, questions, stream};
pub use strong::name_of_message;
