//! Many shards without requests or faults: how many links a node has, and how many bytes go over them.

use super::{
    connection::Line,
    net::Net,
    observer::Watch,
    setup::{MS, Pace},
};
use crate::oracle::{Failure, Kind};
use harness::cluster::{Setup, Step};
use std::io::{self, Write};

const PACE: Pace = Pace { hop: MS, late: 0, torn: 0 };
/// Timeout for all shards to join. The next constant is the interval at which that is checked.
const PATIENCE: u64 = 60_000 * MS;
const LOOK: u64 = 500 * MS;
/// Duration of the measurement: four times the ping interval on an idle link to another shard's leader.
const MEASURED: u64 = 1800 * MS;

/// The maximum number of links and the maximum traffic of an idle node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Idle {
    /// Number of links: within the node's shard, including to itself, and to other shards.
    pub links: [u64; 2],
    /// Bytes sent and received per second on each of these two groups of links, without TCP headers.
    pub bytes: [u64; 2],
}

impl Idle {
    /// Measures `shards` idle shards of `nodes` nodes each. Returns the result for followers, then that for leaders.
    pub fn measure(shards: usize, nodes: usize) -> Result<[Self; 2], Failure> {
        let setup = Setup { nodes, clusters: shards, slots: 2 * shards as u32, ..Setup::default() };
        let net = &mut Net::new(0, setup, PACE, false);
        join(net, setup)?;
        let mut all = vec![Self::default(); net.cluster.len()];
        let kind = |from: usize, to: usize| usize::from(from / nodes != to / nodes);
        let end = net.now() + MEASURED;
        while net.now() < end {
            net.round(end);
            for step in &net.steps {
                if let Step::Deliver { from: Some(from), to: Some(to), size, .. } = *step {
                    [from, to]
                        .into_iter()
                        .for_each(|at| all[at].bytes[kind(from, to)] += size as u64);
                }
            }
        }
        net.cluster.wires().for_each(|(_, from, to)| all[from].links[kind(from, to)] += 1);
        let mut most = [Self::default(); 2];
        for (node, own) in all.iter().enumerate() {
            let most = &mut most[usize::from(net.cluster.leader_beside(node) == Some(node))];
            most.links = [0, 1].map(|at| most.links[at].max(own.links[at]));
            most.bytes = [0, 1].map(|at| most.bytes[at].max(own.bytes[at] * 1000 * MS / MEASURED));
        }
        Ok(most)
    }
}

/// Adds all other clusters to the first as shards, and waits until the slots have moved and the last routing hints are
/// sent.
fn join(net: &mut Net, setup: Setup) -> Result<(), Failure> {
    let mut watch = Watch::new(setup);
    pass(net, &mut watch, 2 * LOOK)?;
    let line = Line::open(net, 0, 0);
    for cluster in 1..setup.clusters {
        line.send(net, &format!("SHARDS ADD localhost:{}", 9000 + cluster * setup.nodes));
    }
    while net.now() < PATIENCE {
        pass(net, &mut watch, LOOK)?;
        let listed = watch.plan().map_or(1, |plan| plan.shards.len());
        if listed == setup.clusters && watch.unsettled(&net.cluster).is_none() {
            return pass(net, &mut watch, LOOK);
        }
    }
    let detail =
        watch.unsettled(&net.cluster).unwrap_or_else(|| "a cluster was refused".to_owned());
    Err(Failure::new(Kind::Liveness, "convergence", &detail))
}

fn pass(net: &mut Net, watch: &mut Watch, span: u64) -> Result<(), Failure> {
    let end = net.now() + span;
    while net.now() < end {
        net.round(end);
        watch.look(&net.cluster)?;
    }
    Ok(())
}

/// Prints the result of [`Idle::measure`], and returns an exit code.
pub fn report_idle(shards: usize, nodes: usize, out: &mut impl Write) -> io::Result<u8> {
    let [follower, leader] = match Idle::measure(shards, nodes) {
        Ok(both) => both,
        Err(failure) => return writeln!(out, "{failure}").map(|()| failure.kind.exit_code()),
    };
    writeln!(
        out,
        "{shards} idle shards of {nodes} nodes; the most of any node, sent and received"
    )?;
    for (role, Idle { links, bytes }) in [("leader", leader), ("follower", follower)] {
        write!(out, "  {role:9} within its shard {} links, {} bytes/s; ", links[0], bytes[0])?;
        writeln!(out, "to other shards {} links, {} bytes/s", links[1], bytes[1])?;
    }
    Ok(0)
}
