//! The configuration of a case's nodes, for both simulators.

use base::{
    limits::Limits,
    members::{Map, MemberAddress, Members},
    record::NodeId,
    time::Millis,
};
use node::{Access, NodeConfig};

use crate::{case::Case, chance::Chance};

/// The wall-clock time at which simulations begin, in Unix milliseconds.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// The port of node 0. The addresses sort in the order of the node numbers, so each node's id equals its number.
pub const FIRST_PORT: u16 = 9000;

/// Returns the address of the simulated node with this port. No real connection is made to it.
pub fn address(port: u16) -> MemberAddress {
    MemberAddress::Ip(([127, 0, 0, 1], port).into())
}

pub fn first_map(case: &Case) -> Map {
    let founders = case.config.founders.unwrap_or(case.config.nodes);
    Map::first((FIRST_PORT..).take(founders).map(address).collect())
}

/// Returns the configuration of the initial member `id` for its run number `incarnation`, counted from 1.
pub fn node_config(case: &Case, id: usize, incarnation: u64) -> NodeConfig {
    let members = Members::of(first_map(case), NodeId(id as u16)).expect("it is a founder");
    member_config(case, members, incarnation)
}

/// Returns the configuration of any member, initial or added later, for its run number `incarnation`.
pub fn member_config(case: &Case, members: Members, incarnation: u64) -> NodeConfig {
    let (config, id) = (&case.config, members.me().index());
    NodeConfig {
        members,
        incarnation: EPOCH_MS + incarnation,
        slots: config.slots,
        // Runs are short and should contain many checkpoints, so there is no rest period after one.
        limits: Limits { checkpoint_rest: Millis(0), ..config.limits },
        timing: config.timing,
        access: Access { members_prove: true, ..Access::default() },
        synced: true,
        seed: Chance::new(case.seed, "node", (id as u64) << 32 | incarnation).bits(),
    }
}
