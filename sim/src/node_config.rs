//! The configuration of a case's nodes, for both simulators.

use quorate::{
    limits::Limits,
    members::Members,
    node::{Access, NodeConfig},
    time::Millis,
};

use crate::{case::Case, chance::Chance};

/// The wall-clock time at which simulations begin, in Unix milliseconds.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// The configuration of node `id` for its incarnation number `incarnation`, counted from 1.
pub fn node_config(case: &Case, id: usize, incarnation: u64) -> NodeConfig {
    let config = &case.config;
    // The addresses sort like the node numbers, so node ids equal them. Nothing connects to these
    // addresses.
    let name = |node: usize| format!("localhost:{}", 9000 + node);
    let peers: Vec<String> = (0..config.nodes).filter(|node| *node != id).map(name).collect();
    NodeConfig {
        members: Members::form(&name(id), &peers).expect("the names are well formed"),
        incarnation: EPOCH_MS + incarnation,
        slots: config.slots,
        // Runs are short, and should have many checkpoints.
        limits: Limits { checkpoint_rest: Millis(0), ..config.limits },
        timing: config.timing,
        access: Access { members_prove: true, ..Access::default() },
        synced: true,
        seed: Chance::new(case.seed, "node", (id as u64) << 32 | incarnation).bits(),
    }
}
