//! The start of a node: its credentials, the recovery of its data, and the clients that connect meanwhile.

pub(crate) mod access;
pub(crate) mod archived;
pub(crate) mod early_clients;
pub(crate) mod idle;
pub(crate) mod loading;
pub(crate) mod recovery;
pub(crate) mod replay;
pub(crate) mod waiting;
