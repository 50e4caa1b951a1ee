//! The clients' requests and replies, and the check that they are linearizable.

use super::setup::{ClientOp, KEY};
use data::{
    check::{
        Budget, History, Operation, Verdict,
        cell::{Cell, Observed},
        search,
    },
    command::op::Answer,
};

/// The outcome of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum OpState {
    Unsent,
    /// Sent, but not answered.
    Sent {
        at: u8,
    },
    /// The operation may have taken effect, or may still do so.
    InDoubt {
        at: u8,
    },
    /// The operation had no effect, and never will.
    Refused,
    Answered {
        at: u8,
        end: u8,
        answer: Answer<'static>,
    },
}

/// The outcomes of all operations, in the order in which the setup lists them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Outcomes {
    pub(super) operations: Vec<OpState>,
    /// Number of requests and replies so far, used as a logical clock.
    events: u8,
}

impl Outcomes {
    pub(super) fn new(asks: usize) -> Self {
        Self { operations: vec![OpState::Unsent; asks], events: 0 }
    }

    pub(super) fn ask(&mut self, index: usize) {
        self.events += 1;
        self.operations[index] = OpState::Sent { at: self.events };
    }

    /// Records that the client's link broke before the reply arrived.
    pub(super) fn on_link_lost(&mut self, index: usize) {
        if let OpState::Sent { at } = self.operations[index] {
            self.operations[index] = OpState::InDoubt { at };
        }
    }

    /// Records that a client received `bytes`, which must be one complete reply.
    pub(super) fn on_reply(&mut self, index: usize, bytes: &[u8]) -> Result<(), String> {
        let OpState::Sent { at } = self.operations[index] else {
            return Err(format!("a second answer: {}", bytes.escape_ascii()));
        };
        self.events += 1;
        let answer =
            parse(bytes).ok_or_else(|| format!("not an answer: {}", bytes.escape_ascii()))?;
        self.operations[index] = match &answer {
            Answer::Error(text) if text.starts_with("INDOUBT") => OpState::InDoubt { at },
            Answer::Error(text) if text.starts_with("NOREPLICAS") => OpState::Refused,
            _ => OpState::Answered { at, end: self.events, answer },
        };
        Ok(())
    }

    /// Whether the replies are linearizable. If `read` is given, a final GET that returns this value is added to the
    /// history.
    pub(super) fn is_linearizable(
        &self,
        operations: &[ClientOp],
        read: Option<Option<&[u8]>>,
    ) -> bool {
        let mut history = History::<Cell>::new();
        for (op, state) in operations.iter().zip(&self.operations) {
            let (start, end, outcome) = match state {
                OpState::Unsent | OpState::Refused => continue,
                OpState::Sent { at } | OpState::InDoubt { at } => (*at, None, None),
                OpState::Answered { at, end, answer } => {
                    (*at, Some(*end), Some(Observed(answer.clone())))
                }
            };
            let (start, end) = (start.into(), end.map(u64::from));
            history.push(Operation { start, end, op: op.asked(), outcome, client: None });
        }
        if let Some(value) = read {
            let now = u64::from(self.events) + 1;
            let answer = value.map_or(Answer::Nil, |value| Answer::Bulk(value.to_vec().into()));
            let op = ClientOp::Get.asked();
            let outcome = Some(Observed(answer));
            history.push(Operation { start: now, end: Some(now), op, outcome, client: None });
        }
        search::check(&history, &Budget::default()) == Verdict::Linearizable
    }

    /// Formats the operations and their outcomes for an error message.
    pub(super) fn describe(&self, operations: &[ClientOp]) -> String {
        let one = |(op, state): (&ClientOp, &OpState)| {
            let words = op.words().replace(&format!(" {KEY}"), "");
            match state {
                OpState::Unsent => None,
                OpState::Sent { .. } => Some(format!("{words} -> ...")),
                OpState::InDoubt { .. } => Some(format!("{words} -> in doubt")),
                OpState::Refused => Some(format!("{words} -> refused")),
                OpState::Answered { answer, .. } => {
                    Some(format!("{words} -> {}", Observed(answer.clone())))
                }
            }
        };
        let all: Vec<String> = operations.iter().zip(&self.operations).filter_map(one).collect();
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
