//! Draws the Pub/Sub and client-side caching workload: subscribers, publishers, clients that cache keys, and clients
//! that write those keys. Each of these connections is a `PubSubConnection`.

use super::queues::{is_wide, moment_ms};
use crate::{
    case::{Channel, ClientKind, Config, Fault, Form, Mode, PubSubConnection, PubSubOp, Topic},
    chance::Chance,
};

/// Maximum number of crashes around which a subscriber reconnects.
const RETURNS_MAX: usize = 2;
const CHANNELS: [&[Channel]; 3] = [&[Channel::Art], &[Channel::Art, Channel::Tech], &Channel::ALL];
const FORMS: [Form; 8] = [
    Form::Aborted,
    Form::Alone,
    Form::Alone,
    Form::Alone,
    Form::Failing,
    Form::Multi,
    Form::Multi,
    Form::Script,
];

/// Draws the Pub/Sub and caching connections of a seed. Most seeds have none.
pub(super) fn draw(seed: u64, config: &Config, faults: &[Fault]) -> Vec<PubSubConnection> {
    let mut chance = Chance::new(seed, "messages", 0);
    let (has_messages, has_caches) = chance.pick(&[(true, false), (false, true), (true, true)]);
    let moments = 0..chance.between(2, 6);
    let mut style = Style {
        channels: chance.pick(&CHANNELS),
        padding: chance.pick(if is_wide(config) { &[0, 0, 40, 700] } else { &[0] }),
        keys: chance.pick(&[1, 3, 6]),
        moments_ms: moments.map(|_| moment_ms(&mut chance, config, faults)).collect(),
        chance,
        config,
    };
    let mut pubsub = Vec::new();
    if has_messages {
        pubsub.extend((0..style.chance.between(2, 7)).map(|_| style.subscriber()));
        pubsub.extend((0..style.chance.between(2, 8)).map(|_| style.publisher()));
        let crashes = faults.iter().filter(|fault| fault.kind.is_crash()).take(RETURNS_MAX);
        pubsub.extend(crashes.filter_map(|fault| style.around(fault)).flatten());
    }
    if has_caches {
        pubsub.extend((0..style.chance.between(2, 5)).map(|_| style.cacher()));
        pubsub.extend((0..style.chance.between(2, 6)).map(|_| style.writer()));
    }
    pubsub.sort_by_key(|connection| connection.at_ms);
    pubsub
}

/// Parameters that all Pub/Sub and caching connections of a case share.
struct Style<'a> {
    channels: &'static [Channel],
    padding: usize,
    /// Number of cached keys.
    keys: u64,
    /// Times around which requests cluster, so that they race with each other and with the faults.
    moments_ms: Vec<u64>,
    chance: Chance,
    config: &'a Config,
}

impl Style<'_> {
    fn subscriber(&mut self) -> PubSubConnection {
        let kind = self.chance.pick(&[ClientKind::Resp2, ClientKind::Resp3]);
        let first = (0..self.chance.between(1, 2)).map(|_| PubSubOp::Subscribe(self.topic()));
        let mut first: Vec<PubSubOp> = first.collect();
        if self.chance.percent(30) {
            first[0] = PubSubOp::Join(self.topic());
        }
        self.listener(kind, first, |style| match style.chance.below(5) {
            0 if kind == ClientKind::Resp3 => style.publish(),
            1 if kind == ClientKind::Resp3 => PubSubOp::Join(style.topic()),
            0..3 => PubSubOp::Subscribe(style.topic()),
            _ => PubSubOp::Unsubscribe(style.topic()),
        })
    }

    /// Returns three connections: a subscriber just before its node crashes, a publisher while the node is down, and
    /// the same subscriber as soon as the node is back.
    fn around(&mut self, crash: &Fault) -> Option<[PubSubConnection; 3]> {
        let (node, down_ms) = (*crash.kind.nodes().first()?, crash.at_ms()?);
        let ahead_ms = self.chance.between(1, 4 * self.config.slowest_ms());
        let ops = vec![(0, PubSubOp::Subscribe(self.topic()))];
        let at_ms = down_ms.saturating_sub(ahead_ms).max(self.config.start_ms);
        let before =
            PubSubConnection { at_ms, node, kind: ClientKind::Resp2, ops, leaves_ms: None };
        let after = PubSubConnection { at_ms: down_ms + crash.for_ms + 1, ..before.clone() };
        Some([before, PubSubConnection { at_ms: down_ms + 1, ..self.publisher() }, after])
    }

    fn cacher(&mut self) -> PubSubConnection {
        let mode = self.chance.pick(&[Mode::Broadcast, Mode::OptIn, Mode::Reads, Mode::Reads]);
        let kind = ClientKind::Caches { mode, no_loop: self.chance.percent(30) };
        // The client may read what it has just written.
        let mut first: Vec<PubSubOp> = (0..self.chance.below(3)).map(|_| self.write()).collect();
        first.extend((0..self.chance.between(1, self.keys)).map(|_| self.get()));
        let later = |style: &mut Self| match style.chance.below(4) {
            0 => style.write(),
            _ => style.get(),
        };
        self.listener(kind, first, later)
    }

    fn publisher(&mut self) -> PubSubConnection {
        self.sender(Self::publish)
    }

    fn writer(&mut self) -> PubSubConnection {
        self.sender(Self::write)
    }

    /// Draws a subscriber or caching client that sends `first` at once, and requests drawn by `later` afterwards. Half
    /// of these clients connect at the start of the run, and most stay until its end.
    fn listener(
        &mut self,
        kind: ClientKind,
        first: Vec<PubSubOp>,
        later: impl Fn(&mut Self) -> PubSubOp,
    ) -> PubSubConnection {
        let at_ms = if self.chance.percent(50) { self.config.start_ms } else { self.moment_ms() };
        let mut ops: Vec<(u64, PubSubOp)> = first.into_iter().map(|op| (0, op)).collect();
        for _ in 0..self.chance.pick(&[0, 0, 1, 3, 6]) {
            ops.push((self.moment_ms().saturating_sub(at_ms), later(self)));
        }
        ops.sort_by_key(|(after_ms, _)| *after_ms);
        let leaves_ms = self.chance.percent(15).then(|| self.moment_ms().saturating_sub(at_ms));
        PubSubConnection { at_ms, node: self.node(), kind, ops, leaves_ms }
    }

    /// Draws a publisher or writer, which sends its requests as a pipeline or in quick succession.
    fn sender(&mut self, op: impl Fn(&mut Self) -> PubSubOp) -> PubSubConnection {
        let step_ms = self.chance.pick(&[0, 1, 4]) * self.config.slowest_ms();
        let ops = (0..self.chance.between(1, 4)).map(|at| (at * step_ms, op(self))).collect();
        let (at_ms, node) = (self.moment_ms(), self.node());
        PubSubConnection { at_ms, node, kind: ClientKind::Resp2, ops, leaves_ms: None }
    }

    fn moment_ms(&mut self) -> u64 {
        let around_ms = self.chance.pick(&[1, 4, 20]) * self.config.slowest_ms();
        let moment_ms = self.chance.pick(&self.moments_ms) + self.chance.between(0, around_ms);
        moment_ms.min(self.config.span_ms)
    }

    fn node(&mut self) -> usize {
        self.chance.below(self.config.nodes as u64) as usize
    }

    fn topic(&mut self) -> Topic {
        let one = Topic::One(self.chance.pick(self.channels));
        self.chance.pick(&[one, one, Topic::All])
    }

    fn publish(&mut self) -> PubSubOp {
        PubSubOp::Publish(self.chance.pick(self.channels), self.chance.pick(&FORMS), self.padding)
    }

    fn get(&mut self) -> PubSubOp {
        let form = self.chance.pick(&[Form::Alone, Form::Alone, Form::Multi, Form::Script]);
        PubSubOp::Get(self.chance.below(self.keys) as u8, form)
    }

    fn write(&mut self) -> PubSubOp {
        let key = self.chance.below(self.keys) as u8;
        match self.chance.below(40) {
            0 => PubSubOp::Flush,
            1..6 => PubSubOp::Delete(key),
            6..12 => PubSubOp::Set(key, self.chance.between(1, 1000)),
            _ => PubSubOp::Set(key, 0),
        }
    }
}
