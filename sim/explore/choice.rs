//! The events that can happen next in a world (one state of the search).

use super::{
    host::Input,
    outcomes::OpState,
    setup::{Loss, Pace, Role, Setup},
    wires::{Side, Wire},
    world::World,
};
use node::wire::{FRAME_SIZE_MAX, Frame, FrameStep, name_of_message};

/// Maximum number of instantaneous events that may follow from one choice.
const IMMEDIATE_MAX: usize = 1_000;

/// One event, including everything that follows from it automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// A client sends the operation with this index.
    Ask(usize),
    /// A link breaks, and everything in flight on it is lost.
    Break(usize),
    /// A client requests the membership change.
    Change,
    /// Two hosts connect.
    Connect(usize, usize),
    Crash(usize, Loss),
    /// One side of a link receives the next chunk of bytes, or learns that the link is closed.
    Deliver(usize, Side),
    /// The accepting side of a link receives a request, and the link breaks before the response arrives.
    DeliverOnly(usize),
    /// A host's disk completes its batch.
    Durable(usize),
    /// A host's next timer fires, although it is far in the future.
    DistantTimer(usize),
    /// The peers of a host consider it dead.
    Mute(usize),
    /// A node that is down starts.
    Start(usize),
    /// A host's timers that are due within `NEAR` fire.
    Tick(usize),
}

impl World {
    /// Returns every event that can happen next.
    pub(super) fn choices(&self) -> Vec<Choice> {
        let mut choices = Vec::new();
        let (setup, counts) = (&*self.setup, self.counts);
        self.add_asks(setup, &mut choices);
        choices.extend(self.change_to_ask().map(|_| Choice::Change));
        for (index, wire) in self.wires.iter().enumerate() {
            let sides = [Side::Accepter, Side::Dialer];
            let ends = (wire.end(Side::Dialer).host, wire.end(Side::Accepter).host);
            let stalled = self.is_in(setup.stalled, ends);
            let arrives = sides
                .into_iter()
                .filter(|side| wire.can_arrive(*side) && !(stalled && *side == Side::Accepter));
            choices.extend(arrives.map(|side| Choice::Deliver(index, side)));
            let breaks = counts.breaks < setup.breaks && self.is_in(setup.may_break, ends);
            if breaks {
                if wire.end(Side::Accepter).open && wire.end(Side::Dialer).open {
                    choices.push(Choice::Break(index));
                }
                let asked = !wire.end(Side::Accepter).chunks.is_empty();
                if asked && setup.answers == Pace::AtOnce {
                    choices.push(Choice::DeliverOnly(index));
                }
            }
        }
        for (at, host) in self.hosts().enumerate() {
            if host.node().is_none() {
                choices.extend(self.may_start(at).then_some(Choice::Start(at)));
                continue;
            }
            if host.is_working() {
                choices.push(Choice::Durable(at));
            }
            for to in at + 1..setup.nodes {
                let wished = self.wanted_links(at, to) || self.wanted_links(to, at);
                let apart =
                    self.is_in(setup.stalled, (at, to)) || self.is_in(setup.stalled, (to, at));
                if wished && self.node(to).is_some() && setup.reconnects && !apart {
                    choices.push(Choice::Connect(at, to));
                }
            }
            if host.next_timer.is_some() {
                let near = host.has_near_timer();
                if near && counts.ticks < setup.ticks && self.may_tick(at) {
                    choices.push(Choice::Tick(at));
                } else if !near && counts.distant_timers < setup.distant_timers {
                    choices.push(Choice::DistantTimer(at));
                }
            }
        }
        if counts.crashes < setup.crashes {
            let up = setup.may_crash.iter().map(|(role, loss)| (self.at(*role), *loss));
            let up = up.filter(|(at, _)| self.node(*at).is_some());
            choices.extend(up.map(|(at, loss)| Choice::Crash(at, loss)));
        }
        if counts.mutes < setup.mutes {
            let may_be_muted = setup.may_be_muted.iter().map(|role| self.at(*role));
            let heard = |at: &usize| {
                self.wires
                    .iter()
                    .any(|w| w.end(Side::Dialer).host == *at && w.end(Side::Accepter).open)
            };
            choices.extend(may_be_muted.filter(heard).map(Choice::Mute));
        }
        choices
    }

    fn may_tick(&self, at: usize) -> bool {
        let mut ticking = self.setup.ticking.iter().take(self.setup.nodes);
        // Followers' heartbeats do not advance a membership change, and would multiply the number of states.
        let leader = self.node(at).and_then(|node| node.raft().leader());
        let is_idle = self.setup.change.is_some() && leader.is_some_and(|id| id.index() != at);
        !is_idle && ticking.any(|role| self.at(*role) == at)
    }

    fn is_in(&self, links: &[(Role, Role)], ends: (usize, usize)) -> bool {
        links.iter().any(|(from, to)| (self.at(*from), self.at(*to)) == ends)
    }

    fn add_asks(&self, setup: &Setup, choices: &mut Vec<Choice>) {
        let first = setup.before.len();
        for (index, (role, _)) in setup.asks.iter().enumerate() {
            let index = first + index;
            if self.outcomes.operations[index] != OpState::Unsent {
                continue;
            }
            if self.node(self.at(*role)).is_some() {
                choices.push(Choice::Ask(index));
            }
            if setup.in_order {
                break;
            }
        }
    }

    /// Applies a choice. Fails if that violates an invariant.
    pub(super) fn apply(&mut self, choice: Choice) -> Result<(), String> {
        self.apply_one(choice)?;
        if self.setup.slow_links.is_empty() {
            return Ok(());
        }
        // A node whose connection is refused redials at once, so each pair gets only one attempt.
        let mut tried = Vec::new();
        for _ in 0..IMMEDIATE_MAX {
            let is_next = |choice: &Choice| self.is_immediate(*choice) && !tried.contains(choice);
            let Some(next) = self.choices().into_iter().find(is_next) else { return Ok(()) };
            tried.extend(matches!(next, Choice::Connect(..)).then_some(next));
            self.apply_one(next)?;
        }
        Err("the cluster does not come to rest".to_owned())
    }

    /// Whether `choice` happens instantly in a setup with slow links.
    fn is_immediate(&self, choice: Choice) -> bool {
        let Choice::Deliver(wire, _) = choice else { return matches!(choice, Choice::Connect(..)) };
        let host = |side| self.wires.get(wire).end(side).host;
        !self.is_in(self.setup.slow_links, (host(Side::Dialer), host(Side::Accepter)))
    }

    fn apply_one(&mut self, choice: Choice) -> Result<(), String> {
        match choice {
            Choice::Ask(index) => {
                let setup = &self.setup;
                let (role, _) = setup.before.iter().chain(setup.asks).nth(index).expect("listed");
                self.ask(self.at(*role), index)?;
            }
            Choice::Break(wire) => {
                self.counts.breaks += 1;
                self.break_wire(wire)?;
            }
            Choice::Change => self.ask_change()?,
            Choice::Connect(a, b) => self.connect(a, b)?,
            Choice::Crash(at, loss) => {
                self.counts.crashes += 1;
                self.crash(at, loss)?;
            }
            Choice::Deliver(wire, side) => self.deliver(wire, side)?,
            Choice::DeliverOnly(wire) => {
                self.counts.breaks += 1;
                self.deliver(wire, Side::Accepter)?;
                self.break_wire(wire)?;
            }
            Choice::Durable(at) => self.input(at, Input::Durable)?,
            Choice::DistantTimer(at) => {
                self.counts.distant_timers += 1;
                self.fire(at)?;
            }
            Choice::Mute(at) => {
                self.counts.mutes += 1;
                self.mute(at)?;
            }
            Choice::Start(at) => self.start(at)?,
            Choice::Tick(at) => {
                // Ticks need not be counted if they are unlimited.
                if self.setup.ticks < u8::MAX {
                    self.counts.ticks += 1;
                }
                self.fire(at)?;
            }
        }
        self.deliver_at_once()?;
        self.wires.remove_closed();
        Ok(())
    }

    /// Delivers the messages whose timing is not searched: pings, repair frames, and responses unless the setup makes
    /// them a choice.
    fn deliver_at_once(&mut self) -> Result<(), String> {
        let answers = self.setup.answers == Pace::AtOnce;
        let other = |wire: &Wire, side| wire.end(side).chunks.front().is_some_and(|p| is_other(p));
        let at_once = |wire: &Wire| {
            if (answers && !wire.end(Side::Dialer).chunks.is_empty()) || other(wire, Side::Dialer) {
                Some(Side::Dialer)
            } else {
                other(wire, Side::Accepter).then_some(Side::Accepter)
            }
        };
        loop {
            let wires = self.wires.iter().enumerate();
            let next = wires.filter_map(|(index, wire)| Some((index, at_once(wire)?))).next();
            let Some((wire, side)) = next else { return Ok(()) };
            self.deliver(wire, side)?;
        }
    }

    pub(super) fn describe(&self, choice: Choice) -> String {
        let ends = |wire: usize| {
            let wire = self.wires.get(wire);
            format!("n{} -> n{}", wire.end(Side::Dialer).host, wire.end(Side::Accepter).host)
        };
        match choice {
            Choice::Ask(index) => {
                let setup = &self.setup;
                let (role, op) = setup.before.iter().chain(setup.asks).nth(index).expect("listed");
                format!("a client asks n{}: {}", self.at(*role), op.words())
            }
            Choice::Break(wire) => format!("the link {} breaks", ends(wire)),
            Choice::Change => {
                let words = self.change_to_ask().unwrap_or_default();
                format!("a client asks n{}: {words}", self.at(Role::Leader))
            }
            Choice::Connect(a, b) => format!("n{a} and n{b} connect"),
            Choice::Crash(at, loss) => format!("n{at} crashes, losing {loss:?}"),
            Choice::Deliver(wire, side) => {
                let end = self.wires.get(wire).end(side);
                let what =
                    end.chunks.front().map_or_else(|| "the end of it".to_owned(), |p| frames(p));
                format!("on the link {} n{} receives {what}", ends(wire), end.host)
            }
            Choice::DeliverOnly(wire) => {
                let end = self.wires.get(wire).end(Side::Accepter);
                let what = end.chunks.front().map_or(String::new(), |p| frames(p));
                format!("on the link {} n{} receives {what}; the link breaks", ends(wire), end.host)
            }
            Choice::Durable(at) => format!("the disk of n{at} completes a batch"),
            Choice::DistantTimer(at) => format!("a far timer of n{at} fires"),
            Choice::Mute(at) => format!("the others take n{at} for dead"),
            Choice::Start(at) => format!("n{at} starts"),
            Choice::Tick(at) => format!("a timer of n{at} fires"),
        }
    }
}

/// Whether `bytes` contains only pings and the repair frames of the weaker databases.
fn is_other(mut bytes: &[u8]) -> bool {
    while let FrameStep::Complete { frame, consumed } = Frame::next(bytes, FRAME_SIZE_MAX) {
        let other = matches!(
            frame,
            Frame::Compare { .. }
                | Frame::Differ { .. }
                | Frame::Watermark { .. }
                | Frame::Ping { .. }
                | Frame::Pong { .. }
        );
        if !other {
            return false;
        }
        bytes = &bytes[consumed..];
    }
    bytes.is_empty()
}

/// Returns the names of the frames in `bytes`, or of the messages that they carry.
fn frames(mut bytes: &[u8]) -> String {
    let mut names = Vec::new();
    while let FrameStep::Complete { frame, consumed } = Frame::next(bytes, FRAME_SIZE_MAX) {
        let text = match frame {
            Frame::Strong { part, .. } => name_of_message(part).unwrap_or("Strong").to_owned(),
            _ => format!("{frame:?}"),
        };
        names.extend(text.split([' ', '(']).next().map(str::to_owned));
        bytes = &bytes[consumed..];
    }
    names.join(", ")
}
