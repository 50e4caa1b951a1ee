//! The protocol between members, for drivers and simulations that read or write it themselves.

pub use crate::strong::name_of_message;
pub use net::wire::*;
pub(crate) use net::{
    answers, horizon, identities, membership, notices, opening, questions, stream,
};
