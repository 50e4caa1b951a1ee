//! The clients' requests and replies, and the check that they are linearizable.

use super::setup::{Act, KEY};
use data::{
    check::{
        Budget, History, Operation, Verdict,
        cell::{Cell, Told},
        search,
    },
    command::op::Answer,
};

/// The outcome of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Fate {
    Unasked,
    /// Sent, but not answered.
    Asked {
        at: u8,
    },
    /// The operation may have taken effect, or may still do so.
    Doubt {
        at: u8,
    },
    /// The operation had no effect, and never will.
    Refused,
    Told {
        at: u8,
        end: u8,
        answer: Answer<'static>,
    },
}

/// The outcomes of all operations, in the order in which the setup lists them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Outcomes {
    pub(super) fates: Vec<Fate>,
    /// Number of requests and replies so far, used as a logical clock.
    events: u8,
}

impl Outcomes {
    pub(super) fn new(asks: usize) -> Self {
        Self { fates: vec![Fate::Unasked; asks], events: 0 }
    }

    pub(super) fn ask(&mut self, index: usize) {
        self.events += 1;
        self.fates[index] = Fate::Asked { at: self.events };
    }

    /// Records that the client's link broke before the reply arrived.
    pub(super) fn lose(&mut self, index: usize) {
        if let Fate::Asked { at } = self.fates[index] {
            self.fates[index] = Fate::Doubt { at };
        }
    }

    /// Records that a client received `bytes`, which must be one complete reply.
    pub(super) fn hear(&mut self, index: usize, bytes: &[u8]) -> Result<(), String> {
        let Fate::Asked { at } = self.fates[index] else {
            return Err(format!("a second answer: {}", bytes.escape_ascii()));
        };
        self.events += 1;
        let answer =
            parse(bytes).ok_or_else(|| format!("not an answer: {}", bytes.escape_ascii()))?;
        self.fates[index] = match &answer {
            Answer::Error(text) if text.starts_with("INDOUBT") => Fate::Doubt { at },
            Answer::Error(text) if text.starts_with("NOREPLICAS") => Fate::Refused,
            _ => Fate::Told { at, end: self.events, answer },
        };
        Ok(())
    }

    /// Whether the replies are linearizable. If `read` is given, a final GET that returns this value is added to the
    /// history.
    pub(super) fn is_legal(&self, acts: &[Act], read: Option<Option<&[u8]>>) -> bool {
        let mut history = History::<Cell>::new();
        for (act, fate) in acts.iter().zip(&self.fates) {
            let (start, end, outcome) = match fate {
                Fate::Unasked | Fate::Refused => continue,
                Fate::Asked { at } | Fate::Doubt { at } => (*at, None, None),
                Fate::Told { at, end, answer } => (*at, Some(*end), Some(Told(answer.clone()))),
            };
            let (start, end) = (start.into(), end.map(u64::from));
            history.push(Operation { start, end, op: act.asked(), outcome, client: None });
        }
        if let Some(value) = read {
            let now = u64::from(self.events) + 1;
            let answer = value.map_or(Answer::Nil, |value| Answer::Bulk(value.to_vec().into()));
            let op = Act::Get.asked();
            let outcome = Some(Told(answer));
            history.push(Operation { start: now, end: Some(now), op, outcome, client: None });
        }
        search::check(&history, &Budget::default()) == Verdict::Linearizable
    }

    /// Formats the operations and their outcomes for an error message.
    pub(super) fn tell(&self, acts: &[Act]) -> String {
        let one = |(act, fate): (&Act, &Fate)| {
            let words = act.words().replace(&format!(" {KEY}"), "");
            match fate {
                Fate::Unasked => None,
                Fate::Asked { .. } => Some(format!("{words} -> ...")),
                Fate::Doubt { .. } => Some(format!("{words} -> in doubt")),
                Fate::Refused => Some(format!("{words} -> refused")),
                Fate::Told { answer, .. } => Some(format!("{words} -> {}", Told(answer.clone()))),
            }
        };
        let all: Vec<String> = acts.iter().zip(&self.fates).filter_map(one).collect();
        all.join("; ")
    }
}

/// Parses one complete RESP reply.
fn parse(bytes: &[u8]) -> Option<Answer<'static>> {
    let line_end = bytes.windows(2).position(|two| two == b"\r\n")?;
    let (kind, line) = bytes[..line_end].split_first()?;
    let line = std::str::from_utf8(line).ok()?;
    let rest = &bytes[line_end + 2..];
    match (kind, line) {
        (b'+', "OK") => Some(Answer::Ok),
        (b'-', text) => Some(Answer::Error(text.to_owned().into())),
        (b':', number) => number.parse().ok().map(Answer::Integer),
        (b'$', "-1") => Some(Answer::Nil),
        (b'$', size) => {
            let size: usize = size.parse().ok()?;
            Some(Answer::Bulk(rest.get(..size)?.to_vec().into()))
        }
        _ => None,
    }
}
