//! The types of links that the components of a node share.

pub(crate) use net::{Links, Table};
