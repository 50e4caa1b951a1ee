//! Draws the producers and consumers of queues. Each of their connections is a `QueueConnection`.

use crate::{
    case::{Config, Fault, FaultKind, Leaving, Queue, QueueConnection, QueueOp, When},
    chance::Chance,
};
use base::probe::Hook;

/// Choices for the set of queues that a case uses.
const QUEUES: [&[Queue]; 6] = [
    &[Queue::List],
    &[Queue::List, Queue::OtherList],
    &[Queue::List, Queue::OtherList],
    &[Queue::List, Queue::OtherList, Queue::Sorted, Queue::Stream],
    &[Queue::Sorted],
    &[Queue::Stream],
];
/// If links carry fewer bytes than this at a time, only short elements are used.
const WIDE_BYTES: usize = 1000;
/// Choices for the approximate size of a long push in bytes: more than fits into a record, or into a leaf of a tree.
const LONG_SIZES: [u64; 3] = [1800, 1800, 9000];

/// Draws the producer and consumer connections of a seed. Most seeds have none.
pub(super) fn draw(seed: u64, config: &Config, faults: &[Fault]) -> Vec<QueueConnection> {
    let mut chance = Chance::new(seed, "queues", 0);
    let is_wide = is_wide(config);
    let mut style = Style {
        queues: chance.pick(&QUEUES),
        padding: chance.pick(if is_wide { &[0, 40, 200, 700] } else { &[0, 40] }),
        long_size: if is_wide { chance.pick(&LONG_SIZES) } else { LONG_SIZES[0] },
        long_left: chance.pick(&[0, 0, 1, 1, 3]),
        chance,
        config,
        faults,
    };
    let (producers, consumers) = (style.chance.between(2, 16), style.chance.between(2, 16));
    let mut connections: Vec<QueueConnection> = (0..producers).map(|_| style.producer()).collect();
    connections.extend((0..consumers).map(|_| style.consumer()));
    connections.sort_by_key(|connection| connection.at_ms);
    connections
}

/// In some cases with queues, adds a fault that is triggered just when a client blocks or is unblocked.
pub(super) fn aim(seed: u64, config: &Config, faults: &mut Vec<Fault>) {
    let mut chance = Chance::new(seed, "queue faults", 0);
    if config.nodes < 2 || !chance.percent(50) {
        return;
    }
    let (hook, nth) = (chance.pick(&[Hook::WaitBegun, Hook::WaitEnded]), chance.between(1, 6));
    let (for_ms, kills) = (chance.between(1, 3 * config.timing.silence.0), config.repairs());
    let (step, which) = (chance.between(1, config.nodes as u64 - 1) as usize, chance.below(6));
    // Only a leader reaches these hooks, and any node may lead.
    for node in 0..config.nodes {
        let other = (node + step) % config.nodes;
        let kind = match which {
            0 if kills => FaultKind::Kill { node },
            1 if kills => FaultKind::Kill { node: other },
            2 => FaultKind::Pause { node },
            3 => FaultKind::Partition { a: node, b: other },
            _ => FaultKind::Reset { a: node, b: other },
        };
        let when = When::OnNth { node, hook: hook.name().to_owned(), nth };
        faults.push(Fault { when, for_ms, kind });
    }
}

/// In some cases with queues, makes an operator delete or restrict the users of some consumers.
pub(super) fn revoke(seed: u64, config: &Config, connections: &mut [QueueConnection]) {
    let mut chance = Chance::new(seed, "revoked users", 0);
    if !chance.percent(15) {
        return;
    }
    for connection in connections
        .iter_mut()
        .filter(|connection| connection.ops.iter().all(|op| op.wait().is_some()))
    {
        if chance.percent(30) {
            let after_ms = chance.between(0, 20 * config.slowest_ms() + 500);
            connection.leaves =
                Some((after_ms, chance.pick(&[Leaving::UserDeleted, Leaving::UserNarrowed])));
        }
    }
}

/// Returns whether the links are wide enough for long elements.
pub(super) fn is_wide(config: &Config) -> bool {
    config.window_bytes.min(config.limits.link_output) >= WIDE_BYTES && config.chop.is_none()
}

/// Draws the time of a request. About half of the times are near the start or end of a fault.
pub(super) fn moment_ms(chance: &mut Chance, config: &Config, faults: &[Fault]) -> u64 {
    let mut at_ms = chance.between(config.start_ms, config.span_ms);
    let near = faults.get(chance.below(2 * faults.len() as u64 + 1) as usize);
    if let Some((begin_ms, fault)) = near.and_then(|fault| Some((fault.at_ms()?, fault))) {
        let around_ms = chance.pick(&[4 * config.slowest_ms(), config.timing.silence.0]);
        let edge_ms = begin_ms + chance.pick(&[0, 0, fault.for_ms]);
        let moment_ms = (edge_ms + chance.below(2 * around_ms + 1)).saturating_sub(around_ms);
        at_ms = moment_ms.clamp(config.start_ms, config.span_ms);
    }
    at_ms
}

/// Parameters that all producers and consumers of a case share.
struct Style<'a> {
    queues: &'static [Queue],
    padding: usize,
    long_size: u64,
    /// Number of long pushes that may still be drawn.
    long_left: u64,
    chance: Chance,
    config: &'a Config,
    faults: &'a [Fault],
}

impl Style<'_> {
    fn producer(&mut self) -> QueueConnection {
        let mut ops: Vec<QueueOp> = (0..self.chance.between(1, 3)).map(|_| self.push()).collect();
        // This LPOP must not overtake clients that are already blocked.
        if self.chance.percent(20) {
            let from = self.chance.pick(&[Queue::List, Queue::List, Queue::OtherList]);
            ops.insert(self.chance.between(1, ops.len() as u64) as usize, QueueOp::Take { from });
        }
        if self.chance.percent(15) {
            ops.push(self.wait());
        }
        self.connection(ops, 3)
    }

    fn consumer(&mut self) -> QueueConnection {
        let ops = (0..self.chance.pick(&[1, 1, 2, 4, 10])).map(|_| self.wait()).collect();
        self.connection(ops, 30)
    }

    fn connection(&mut self, ops: Vec<QueueOp>, leaving_percent: u64) -> QueueConnection {
        let Self { chance, config, faults, .. } = self;
        let at_ms = moment_ms(chance, config, faults);
        let leaves = chance.percent(leaving_percent).then(|| {
            let most_ms = chance.pick(&[8 * config.slowest_ms(), 500, 2000]);
            let how = chance.pick(&[Leaving::Close, Leaving::HalfClose, Leaving::Reset]);
            (chance.between(0, most_ms), how)
        });
        QueueConnection { at_ms, node: chance.below(config.nodes as u64) as usize, ops, leaves }
    }

    fn push(&mut self) -> QueueOp {
        let (to, padding) = (self.chance.pick(self.queues), self.padding);
        let is_long = self.long_left > 0 && self.chance.percent(20);
        self.long_left -= u64::from(is_long);
        let (padding, count) = if is_long {
            (padding.max(40), self.long_size / padding.max(40) as u64 + 1)
        } else {
            (padding, self.chance.pick(&[1, 1, 1, 2, 3]))
        };
        QueueOp::Push { to, count, padding, multi: self.chance.percent(25) }
    }

    fn wait(&mut self) -> QueueOp {
        let (first, request_ms) = (self.chance.pick(self.queues), self.config.timing.request.0);
        let for_ms = self.chance.pick(&[0, 0, 0, 10, 300, request_ms, 3 * request_ms]);
        let other = match first {
            Queue::List => Queue::OtherList,
            Queue::OtherList => Queue::List,
            _ => return QueueOp::Pop { from: vec![first], for_ms },
        };
        match self.chance.below(4) {
            0 => QueueOp::Move { from: first, for_ms },
            1 => QueueOp::Pop { from: vec![other, first], for_ms },
            _ => QueueOp::Pop { from: vec![first], for_ms },
        }
    }
}
