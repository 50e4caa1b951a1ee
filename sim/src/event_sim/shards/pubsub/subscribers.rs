//! Publishers and subscribers at any node.

use super::{
    channels::{Channel, Fate, Heard, Sort},
    ear::{Ear, Value},
};
use crate::{
    chance::Chance,
    event_sim::shards::{
        clients::Doors,
        net::Net,
        setup::{Case, MS},
    },
    oracle::{Failure, Kind},
};

const ORACLE: &str = "messages";
const SORTS: [Sort; 5] = [Sort::Counted, Sort::Counted, Sort::Plain, Sort::Plain, Sort::Loose];
/// How long after a fault of its own a node may still discover that it has missed messages of a shard.
const GAP_DELAY: u64 = 2000 * MS;
const SUBSCRIBERS_MAX: usize = 5;
/// Maximum number of messages on one channel in one run.
const MESSAGES_MAX: usize = 400;

#[derive(Debug)]
pub(crate) struct Subscribers {
    channels: Vec<Channel>,
    /// For each channel, the pending publish: its connection, its message number, and when it was sent.
    sending: Vec<Option<(Ear, u64, u64)>>,
    all: Vec<Subscriber>,
    pub(crate) messages: u64,
    pub(crate) transactions: u64,
}

#[derive(Debug)]
struct Subscriber {
    ear: Ear,
    start: u64,
    /// The channel whose counter the subscribing transaction reads, if there is such a transaction.
    reads: Option<usize>,
    /// Number of outstanding replies and confirmations. `since` is when the last of them arrived.
    awaited: usize,
    since: Option<u64>,
    /// What was received on each channel, or `None` for a channel that the client is not subscribed to.
    heard: Vec<Option<Heard>>,
}

impl Subscribers {
    pub(super) fn new(case: &Case) -> Self {
        let channel = |(at, sort): (usize, Sort)| {
            let name = format!("c{at}{}", case.tags[at % case.used_slots]);
            Channel { name, sort, fates: Vec::new() }
        };
        Self {
            channels: SORTS.into_iter().enumerate().map(channel).collect(),
            sending: SORTS.iter().map(|_| None).collect(),
            all: Vec::new(),
            messages: 0,
            transactions: 0,
        }
    }

    /// Performs one random action: publish, subscribe or disconnect.
    pub(super) fn act(&mut self, net: &mut Net, chance: &mut Chance, node: usize) {
        let at = chance.below(SORTS.len() as u64) as usize;
        match chance.below(20) {
            0 if self.all.len() == SUBSCRIBERS_MAX
                && !self.has_hole(&self.all[at % SUBSCRIBERS_MAX]) =>
            {
                self.all.remove(at % SUBSCRIBERS_MAX).ear.leave(net)
            }
            0..6 if self.all.len() < SUBSCRIBERS_MAX => self.subscribe(net, chance, (node, at)),
            _ => self.publish(net, node, at),
        }
    }

    fn has_hole(&self, Subscriber { since, heard, .. }: &Subscriber) -> bool {
        let mut all = self.channels.iter().zip(heard);
        all.any(|(channel, of)| {
            of.as_ref().zip(*since).is_some_and(|(of, at)| of.hole(channel, at).is_some())
        })
    }

    fn publish(&mut self, net: &mut Net, node: usize, at: usize) {
        let Channel { name, sort, fates } = &mut self.channels[at];
        if self.sending[at].is_some() || fates.len() >= MESSAGES_MAX {
            return;
        }
        let number = fates.len() as u64 + 1;
        let command = match sort {
            Sort::Counted => {
                let script = "local\tn=redis.call('incr',KEYS[1])\tredis.call('publish',KEYS[1],n)\treturn\tn";
                format!("EVAL {script} 1 {name}")
            }
            Sort::Loose => format!("EVAL return\tredis.call('publish','{name}',{number}) 0"),
            Sort::Plain => format!("PUBLISH {name} {number}"),
        };
        fates.extend((*sort != Sort::Counted).then_some(Fate::Unknown));
        net.tell(format_args!("a publisher on n{node} sends {number} of {name}, {sort:?}"));
        let ear = Ear::open(net, node);
        ear.send(net, &command);
        self.sending[at] = Some((ear, number, net.now()));
    }

    fn subscribe(&mut self, net: &mut Net, chance: &mut Chance, (node, at): (usize, usize)) {
        let (is_pattern, name) = (chance.percent(30), &self.channels[at].name);
        let hears = |other: usize| is_pattern || other == at || chance.percent(40);
        let hears = Vec::from_iter((0..SORTS.len()).map(hears));
        let names = self.channels.iter().zip(&hears).filter(|(_, hears)| **hears);
        let names = Vec::from_iter(names.map(|(channel, _)| &*channel.name));
        let (mut commands, mut awaited) = match is_pattern {
            true => ("PSUBSCRIBE c*".to_owned(), 1),
            false => (format!("SUBSCRIBE {}", names.join(" ")), names.len()),
        };
        let reads = (SORTS[at] == Sort::Counted).then_some(at);
        if reads.is_some() {
            // The first confirmation is part of the reply to EXEC, and the others follow that reply.
            (commands, awaited) = (format!("MULTI;GET {name};{commands};EXEC"), awaited + 3);
        }
        net.tell(format_args!("a subscriber on n{node} sends {commands}"));
        let (ear, heard) = (Ear::open(net, node), hears.iter().map(|it| it.then(Heard::default)));
        ear.send(net, &commands);
        let (start, heard) = (net.now(), heard.collect());
        self.all.push(Subscriber { ear, start, reads, awaited, since: None, heard });
    }

    pub(super) fn receive(&mut self, net: &mut Net, doors: Doors<'_>) -> Result<(), Failure> {
        (0..SORTS.len()).for_each(|at| self.take_reply(net, at));
        for mut one in std::mem::take(&mut self.all) {
            let (node, start) = (one.ear.node, one.start);
            let wrong = |why: String| {
                Failure::new(Kind::Safety, ORACLE, &format!("at n{node} since {start} us: {why}"))
            };
            let mut error = None;
            for value in one.ear.poll(net) {
                net.tell(format_args!("the subscriber of {start} us on n{node} gets {value:?}"));
                error = error.or(self.take(&mut one, value, net.now()).map_err(wrong)?);
            }
            match error.or_else(|| one.ear.is_closed(net).then(|| "it is closed".to_owned())) {
                Some(error) => {
                    net.tell(format_args!("the subscriber of {start} us on n{node} ends: {error}"));
                    one.ear.leave(net);
                    // A transaction that races with the addition of the first new shard is refused with CROSSSLOT.
                    if !error.starts_with("CROSSSLOT") {
                        let delay = if doors.excused_until[node] > 0 { GAP_DELAY } else { 0 };
                        doors.excuse(
                            node,
                            start.saturating_sub(delay),
                            &format!("a subscriber: {error}"),
                        )?;
                    }
                }
                None => self.all.push(one),
            }
        }
        Ok(())
    }

    fn take_reply(&mut self, net: &mut Net, at: usize) {
        let Some((ear, number, start)) = &mut self.sending[at] else { return };
        let (reply, channel) = (ear.poll(net).pop(), &mut self.channels[at]);
        match &reply {
            None if !ear.is_closed(net) => return,
            Some(Value::Text(count)) if channel.sort == Sort::Counted => {
                count.parse().into_iter().for_each(|it| channel.set(it, Fate::Acknowledged(*start)))
            }
            Some(Value::Text(_)) => channel.set(*number, Fate::Acknowledged(*start)),
            Some(Value::Error(why))
                if channel.sort != Sort::Counted && !why.starts_with("INDOUBT") =>
            {
                channel.set(*number, Fate::Refused)
            }
            _ => {}
        }
        net.tell(format_args!("the publisher of {} gets {reply:?}", channel.name));
        ear.leave(net);
        self.sending[at] = None;
    }

    /// Processes a value that subscriber `one` has received. Returns the error text if the value is an error reply, and
    /// `Err` if it violates the oracle.
    fn take(
        &mut self,
        one: &mut Subscriber,
        value: Value,
        now: u64,
    ) -> Result<Option<String>, String> {
        match value {
            Value::Error(error) => return Ok(Some(error)),
            Value::Push(words) if words[0].text().ends_with("message") => {
                let [.., name, number] = &words[..] else { return Err(format!("{words:?}")) };
                let at = self.channels.iter().position(|channel| channel.name == name.text());
                let own = at.and_then(|at| Some((&self.channels[at], one.heard[at].as_mut()?)));
                let Some(((channel, heard), number)) =
                    own.filter(|_| one.since.is_some()).zip(number.count())
                else {
                    return Err(format!("it has not asked for {words:?}"));
                };
                heard.add(number);
                heard.check(channel).map_err(|why| format!("of {}, {why}", channel.name))?;
                self.messages += 1;
                return Ok(None);
            }
            Value::List(replies) => {
                if let Some(Value::Error(error)) =
                    replies.iter().find(|it| matches!(it, Value::Error(_)))
                {
                    return Ok(Some(error.clone()));
                }
                let heard = one.reads.and_then(|at| one.heard[at].as_mut());
                heard.into_iter().for_each(|heard| heard.read = replies[0].count());
                self.transactions += 1;
            }
            _ => {}
        }
        one.awaited = one.awaited.checked_sub(1).ok_or("it gets too many replies")?;
        one.since = (one.awaited == 0).then_some(now);
        Ok(None)
    }

    /// Publishes a last message on each channel at `node`. Called at the end of a run.
    pub(super) fn publish_all(&mut self, net: &mut Net, node: usize) {
        (0..SORTS.len()).for_each(|at| self.publish(net, node, at));
    }

    /// Describes a reply or message that has not arrived yet, if there is one.
    pub(super) fn lacking(&self) -> Option<String> {
        if let Some((ear, ..)) = self.sending.iter().flatten().next() {
            return Some(format!("a publisher on n{} has no reply", ear.node));
        }
        self.all.iter().find_map(|Subscriber { ear, start, since, heard, .. }| {
            let who = format!("the subscriber of {start} us on n{}", ear.node);
            let Some(since) = since else { return Some(format!("{who} has no reply")) };
            self.channels.iter().zip(heard).find_map(|(channel, heard)| {
                let heard = heard.as_ref()?;
                let missed =
                    heard.hole(channel, *since).or_else(|| heard.lacks(channel, *since))?;
                Some(format!("{who} is open, and lacks {missed} of {}", channel.name))
            })
        })
    }
}
