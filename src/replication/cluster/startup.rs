//! What a node found in its data directory, as far as that decides whether it may vote.

use log::{Incarnations, Loss};

#[derive(Clone, Debug, Default)]
pub struct Startup {
    /// The number of the first incarnation of the directory.
    pub directory_id: u64,
    /// The recent incarnations of the directory, each with its last log frame.
    pub history: Incarnations,
    /// How much previously durable data may have been lost.
    pub loss: Loss,
    /// Whether the directory was created from a backup.
    pub is_restored: bool,
    /// Whether the directory has data that needed a majority to be written.
    pub has_old_data: bool,
    /// Whether the operator has requested a disaster recovery start.
    pub is_disaster: bool,
    /// Whether `loss` is only a precaution after a kill. That changes what the node reports, and not what it does.
    pub was_killed: bool,
}
