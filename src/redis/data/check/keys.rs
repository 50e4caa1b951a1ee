//! Checks the recorded operations of clients on many keys for linearizability.

use std::collections::BTreeMap;

use super::{
    cell::{Asked, Cell, Observed},
    group::{self, Group, Transaction},
    history::{History, Operation},
    model::Model,
    search::{self, Budget, Verdict, Violation},
};

/// The outcome of one operation, as the client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The operation certainly had no effect. The string is the reason.
    Failed(String),
    Ok(Observed),
    /// The operation may have taken effect, or may still do so. The string is the reason.
    Unknown(String),
}

/// A request on a group of keys or on a single key. No key is used in both kinds of request.
#[derive(Clone, Debug)]
pub enum Request {
    Group(Transaction),
    Key(Asked),
}

/// One operation of one client.
#[derive(Clone, Debug)]
pub struct Event {
    /// The client. After an operation with an unknown result, a client continues under a new process number.
    pub process: u64,
    pub asked: Request,
    /// When the request was sent, by a clock that all clients share.
    pub start: u64,
    /// When the result arrived, or when the client gave up waiting.
    pub end: u64,
    pub fate: Fate,
}

/// The result of the check for all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    pub keys: usize,
    /// Keys and groups for which the search ran out of budget.
    pub undecided: Vec<Vec<u8>>,
    /// Keys and groups that are not linearizable.
    pub violations: Vec<(Vec<u8>, Violation)>,
}

/// Checks each key and each group separately. That is enough, because linearizability is a local property.
pub fn judge<'e>(events: impl IntoIterator<Item = &'e Event>, budget: &Budget) -> CheckReport {
    let (mut keys, mut groups) = (Histories::<Cell>::new(), Histories::<Group>::new());
    for event in events {
        match &event.asked {
            Request::Group(asked) => record(&mut groups, asked.group.as_bytes(), asked, event),
            Request::Key(asked) => record(&mut keys, asked.key(), asked, event),
        }
    }
    let count = keys.len() + groups.len() * group::SIZE;
    let mut judgement = CheckReport { keys: count, ..CheckReport::default() };
    judgement.add(keys, budget);
    judgement.add(groups, budget);
    judgement
}

/// Histories by the name of their key or group.
type Histories<M> = BTreeMap<Vec<u8>, History<M>>;

fn record<M: Model<Outcome = Observed>>(
    all: &mut Histories<M>,
    name: &[u8],
    op: &M::Op,
    event: &Event,
) {
    let (end, outcome) = match &event.fate {
        Fate::Failed(_) => return,
        Fate::Ok(observed) => (Some(event.end), Some(observed.clone())),
        Fate::Unknown(_) => (None, None),
    };
    let operation = Operation { start: event.start, end, op: op.clone(), outcome, client: None };
    all.entry(name.to_vec()).or_default().push(operation);
}

impl CheckReport {
    fn add<M: Model>(&mut self, histories: Histories<M>, budget: &Budget) {
        for (name, history) in histories {
            match search::check(&history, budget) {
                Verdict::Linearizable => {}
                Verdict::Unknown => self.undecided.push(name),
                Verdict::Violation(violation) => self.violations.push((name, violation)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        check::cell::Action,
        command::op::{Answer, Condition, SetReply},
    };

    fn event(key: &[u8], start: u64, action: Action<'_>, fate: Fate) -> Event {
        let asked = Request::Key(Asked::new(key, action));
        Event { process: 0, asked, start, end: start + 1, fate }
    }

    #[test]
    fn each_key_is_judged_by_itself_and_failures_count_as_nothing() {
        let write =
            Action::Set { value: b"v", condition: Condition::Always, reply: SetReply::Outcome };
        let seen = |value: &'static [u8]| Fate::Ok(Observed(Answer::Bulk(value.into())));
        let refused = || Fate::Failed("NOREPLICAS".to_owned());
        let doubt = || Fate::Unknown("INDOUBT".to_owned());
        let events = [
            event(b"good", 0, write, Fate::Ok(Observed(Answer::Ok))),
            event(b"good", 2, Action::Get, seen(b"v")),
            event(b"doubt", 0, write, doubt()),
            event(b"doubt", 2, Action::Get, seen(b"v")),
            event(b"undead", 0, write, refused()),
            event(b"undead", 2, Action::Get, seen(b"v")),
        ];
        let judgement = judge(&events, &Budget::default());
        assert_eq!((judgement.keys, judgement.undecided.len()), (3, 0));
        let bad: Vec<&[u8]> = judgement.violations.iter().map(|(key, _)| &key[..]).collect();
        assert_eq!(bad, [b"undead"], "what was refused was seen");
        let none = judge(&events, &Budget { visits_max: 0 });
        assert!(none.violations.is_empty() && none.undecided.len() == 3);
    }
}
