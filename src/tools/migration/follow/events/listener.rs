//! Finds out what has changed at the source, and when its events do not tell all of that (E1, E2).

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Instant,
};

use client::{ConnectOptions, Remote, Target};
use tool::runtime::{self, Scope};

use super::{
    Key,
    classes::{Classes, Effect, events_are_missing},
    counters::{Activity, Counters},
    permissions,
    subscription::{Arrived, Subscription},
};
use crate::follow::{halt::Halt, source::Primary};

/// Events count as turned off after this many readings in a row that show changes without any.
const SILENT_READINGS_MAX: u32 = 3;
/// These events come although no client writes.
const EXPIRIES: [&str; 2] = ["expired", "hexpired"];

/// What has happened at the source since the last poll.
#[derive(Default)]
pub(super) struct News {
    pub(super) keys: BTreeSet<Key>,
    /// Why any other key may have changed too.
    pub(super) gap: Option<String>,
    pub(super) changes_groups: bool,
    pub(super) changes_definitions: bool,
    /// Whether a client may have changed anything.
    pub(super) has_writes: bool,
}

pub(super) struct Listener {
    primaries: Vec<Watched>,
    evidence: Evidence,
}

struct Watched {
    remote: Remote,
    subscription: Subscription,
    counters: Counters,
    history: History,
}

/// What one primary has sent before.
#[derive(Default)]
struct History {
    /// The events of the last poll. Some belong to commands that the next reading counts.
    events: BTreeSet<String>,
    has_had_events: bool,
    /// Whether the last poll has shown a change. Its command may be counted only in the next.
    may_have_changed: bool,
    silent_readings: u32,
}

/// Which classes of events the source is known to send, and which were needed.
#[derive(Default)]
struct Evidence {
    proven: Classes,
    /// The classes of the commands that have run, by their names.
    needed: BTreeMap<String, Classes>,
}

impl Listener {
    /// Checks the permissions and the setting, if that can be read, and subscribes.
    pub(super) fn start(
        scope: &Scope<'_, '_>,
        primaries: &[Primary],
        options: &ConnectOptions,
    ) -> Result<Self, Halt> {
        let (mut watched, mut are_all_proven) = (Vec::new(), true);
        for Primary { address, .. } in primaries {
            let open = || Remote::open(address, options).map_err(Halt::lost);
            let mut remote = open()?;
            permissions::check(&mut remote)?;
            are_all_proven &= check_setting(&mut remote)?;
            let subscription = Subscription::start(scope, open()?, primaries.len())?;
            let counters = Counters::read(&mut remote)?;
            watched.push(Watched { remote, subscription, counters, history: History::default() });
        }
        let proven = if are_all_proven { Classes::ALL } else { Classes::default() };
        Ok(Self { primaries: watched, evidence: Evidence { proven, ..Evidence::default() } })
    }

    /// Returns all changes before the time that it returns too.
    pub(super) fn poll(&mut self) -> Result<(News, Instant), Halt> {
        let (mut news, begun, mut activities) = (News::default(), runtime::now(), Vec::new());
        for Watched { remote, counters, .. } in &mut self.primaries {
            let earlier = mem::replace(counters, Counters::read(remote)?);
            activities.push(counters.since(&earlier));
        }
        let counted = runtime::now();
        for (primary, mut activity) in self.primaries.iter_mut().zip(activities) {
            primary.history.drop_idle_commands(&mut activity);
            let (arrived, address) = (primary.subscription.take(counted)?, &primary.remote.address);
            if let Some(gap) = primary.history.check(address, &activity, &arrived.events)? {
                news.gap = Some(gap);
            }
            self.evidence.add(&activity, &arrived);
            news.add(address, &activity, arrived);
        }
        Ok((news, begun))
    }

    pub(super) fn remotes(&mut self) -> impl Iterator<Item = &mut Remote> {
        self.primaries.iter_mut().map(|primary| &mut primary.remote)
    }

    /// The classes of events that the source is known to send.
    pub(super) const fn proven(&mut self) -> &mut Classes {
        &mut self.evidence.proven
    }

    /// Returns why a change may have been missed since `forget_doubts`, although no gap is known.
    pub(super) fn doubt(&self) -> Option<String> {
        self.evidence.doubt()
    }

    pub(super) fn forget_doubts(&mut self) {
        self.evidence.needed.clear();
    }
}

/// Fails if the setting lacks a class. Returns whether it could be read.
fn check_setting(primary: &mut Remote) -> Result<bool, Halt> {
    let request = ["CONFIG", "GET", "notify-keyspace-events"];
    let reply = primary.request(&request).map_err(Halt::lost)?;
    let Some(value) = reply.field(request[2]).map(|value| value.lossy_text()) else {
        return Ok(false);
    };
    if Classes::of_setting(&value) == Classes::ALL {
        return Ok(true);
    }
    let finding = format!("has notify-keyspace-events \"{}\"", value.escape_debug());
    Err(events_are_missing(&primary.address, &finding))
}

impl News {
    fn add(&mut self, primary: &Target, activity: &Activity, mut arrived: Arrived) {
        self.keys.append(&mut arrived.keys);
        self.has_writes |= arrived.events.iter().any(|event| !EXPIRIES.contains(&event.as_str()));
        self.has_writes |= activity.may_have_changed;
        if arrived.has_overflowed {
            self.gap = Some(format!("{primary} changes keys faster than they are copied"));
        }
        for (name, effect) in &activity.commands {
            match effect {
                Effect::Gap => {
                    let name = name.to_uppercase();
                    self.gap = Some(format!("{primary} has run {name}, which has no events"));
                }
                Effect::Groups => self.changes_groups = true,
                Effect::Definitions => self.changes_definitions = true,
                Effect::Events(..) | Effect::Harmless | Effect::Unannounced => {}
            }
        }
    }
}

impl History {
    /// Forgets the commands that have changed no key, such as the polls of idle workers.
    fn drop_idle_commands(&mut self, activity: &mut Activity) {
        if !mem::replace(&mut self.may_have_changed, activity.may_have_changed)
            && !activity.may_have_changed
        {
            activity
                .commands
                .retain(|(_, effect)| matches!(effect, Effect::Gap | Effect::Definitions));
        }
    }

    /// Fails if the primary lacks events. Returns why it may have lacked some, if it is too early to tell.
    fn check(
        &mut self,
        primary: &Target,
        activity: &Activity,
        events: &BTreeSet<String>,
    ) -> Result<Option<String>, Halt> {
        let earlier = mem::replace(&mut self.events, events.clone());
        let recent = || earlier.iter().chain(events);
        if recent().next().is_some() {
            (self.has_had_events, self.silent_readings) = (true, 0);
        } else if activity.has_changed
            && activity.commands.iter().all(|(_, effect)| matches!(effect, Effect::Events(..)))
        {
            self.silent_readings += 1;
            let is_sure = !self.has_had_events && !activity.commands.is_empty();
            if is_sure || (self.silent_readings >= SILENT_READINGS_MAX && !activity.is_partial) {
                return Err(events_are_missing(primary, "changes keys without sending events"));
            }
            return Ok(Some(format!("{primary} has changed something without an event")));
        }
        let arrived = recent().map(|event| Classes::of_event(event));
        let arrived = arrived.fold(Classes::default(), |all, one| all | one);
        for (name, effect) in &activity.commands {
            // The event of ZINCRBY is `zincr`, which names no command.
            if let Effect::Events(classes, true) = effect
                && !classes.missing_in(arrived).is_empty()
                && !recent().any(|event| name.starts_with(event))
            {
                let finding = format!("sends no events for {}", name.to_uppercase());
                return Err(events_are_missing(primary, &finding));
            }
        }
        Ok(None)
    }
}

impl Evidence {
    fn add(&mut self, activity: &Activity, arrived: &Arrived) {
        arrived.events.iter().for_each(|it| self.proven = self.proven | Classes::of_event(it));
        if activity.is_partial && activity.may_have_changed {
            self.needed.insert(String::new(), Classes::UNKNOWN);
        }
        for (name, effect) in &activity.commands {
            match effect {
                // `History::check` has seen the events of the others.
                Effect::Events(classes, false) => self.needed.insert(name.clone(), *classes),
                Effect::Unannounced => self.needed.insert(name.clone(), Classes::UNKNOWN),
                _ => None,
            };
        }
    }

    fn doubt(&self) -> Option<String> {
        self.needed.iter().find_map(|(name, classes)| {
            let (missing, name) = (classes.missing_in(self.proven), name.to_uppercase());
            Some(match *classes {
                _ if missing.is_empty() => return None,
                _ if name.is_empty() => "INFO commandstats does not show all commands".to_owned(),
                Classes::UNKNOWN => format!("{} may have no events", name.escape_debug()),
                _ => format!("{name} has run, and no event of the class {missing} has been seen"),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::classes::effect, *};

    fn activity(commands: &str) -> Activity {
        let commands = commands.split(' ').map(|it| (it.to_owned(), effect(it).unwrap())).collect();
        Activity { commands, is_partial: false, may_have_changed: true, has_changed: true }
    }

    fn events(names: &str) -> BTreeSet<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    /// Returns a letter for each poll: `.` if all is well, `g` for a gap, and `!` for a failure.
    fn verdicts(polls: &[(&str, &str)]) -> String {
        let (mut history, primary) = (History::default(), Target::parse("a:1").unwrap());
        let verdict = |(commands, names): &(&str, &str)| {
            let outcome = history.check(&primary, &activity(commands), &events(names));
            outcome.map_or('!', |gap| if gap.is_some() { 'g' } else { '.' })
        };
        polls.iter().map(verdict).collect()
    }

    #[test]
    fn missing_events_are_noticed() {
        assert_eq!(verdicts(&[("set", "")]), "!");
        assert_eq!(verdicts(&[("set lpush", "set")]), "!");
        assert_eq!(
            verdicts(&[("set", "set"), ("set", ""), ("set", ""), ("set", ""), ("set", "")]),
            "..gg!"
        );
        assert_eq!(
            verdicts(&[("set", "set lpush"), ("lpush zincrby", "zincr"), ("incr", "incrby")]),
            "..."
        );
        assert_eq!(verdicts(&[("xack brpop", ""), ("pfcount", "")]), "..");
    }

    #[test]
    fn a_class_is_in_doubt_until_one_of_its_events_has_arrived() {
        let mut evidence = Evidence::default();
        for (commands, names, doubt) in [
            ("set srem", "set", Some("SREM has run, and no event of the class s has been seen")),
            ("sadd", "sadd", None),
            ("bf.add", "", Some("BF.ADD may have no events")),
        ] {
            let mut arrived = Arrived::default();
            arrived.events = events(names);
            evidence.add(&activity(commands), &arrived);
            assert_eq!(evidence.doubt().as_deref(), doubt);
        }
    }
}
