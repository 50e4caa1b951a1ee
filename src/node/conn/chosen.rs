//! What a connection keeps for the strong databases of the Raft engine.

use data::{
    store::strong::StrongDb,
    tx::{Context, Watched},
};

#[derive(Clone, Debug, Hash)]
pub(super) struct Chosen {
    /// That of its last request. The database counts while the connection is at the strong level.
    pub(super) context: Context,
    pub(super) watched: Vec<Watched>,
    /// The last SELECT since MULTI.
    pub(super) selects: Option<StrongDb>,
}
