//! Infers from the answer to a read whether its key was found. INFO counts hits and misses, and a node that has asked
//! another node sees only the answer.

use super::{
    action::{Action, Op},
    answer::Answer,
};

/// A read action, used to recognize the answer that it gives for a missing key. Some reads give the same answer for an
/// empty value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Absence(Action);

impl Op<'_> {
    /// Returns what is needed to recognize a miss in this operation's answer, or `None` for a write, because Redis
    /// counts only reads as lookups.
    #[must_use]
    pub const fn absence(&self) -> Option<Absence> {
        if self.is_read() { Some(Absence(self.action)) } else { None }
    }
}

impl Absence {
    /// Returns whether `answer` shows that the key exists, or `None` if the answer is an error.
    #[must_use]
    pub fn is_refuted(self, answer: &Answer<'_>) -> Option<bool> {
        let absent = Op::new(&[], self.0).answer(None, 0);
        (!matches!(answer, Answer::Error(_))).then(|| *answer != absent)
    }
}

#[cfg(test)]
mod tests {
    use super::super::*;
    use base::record::Version;

    #[test]
    fn answers_show_whether_the_key_exists() {
        let form = TimeForm { millis: true, absolute: false };
        let reads = [
            Action::Digest,
            Action::Encoding,
            Action::Exists,
            Action::Get,
            Action::GetRange { start: 0, end: -1 },
            Action::Strlen,
            Action::Ttl { form },
            Action::Type,
            Action::Version,
        ];
        let held = Held { value: b"v", expires_at_ms: None, version: Version::NONE };
        for action in reads {
            let op = Op::new(b"k", action);
            let absence = op.absence().expect("it looks a key up");
            let found = |held| absence.is_refuted(&op.answer(held, 0));
            assert_eq!((found(None), found(Some(held))), (Some(false), Some(true)), "{action:?}");
            assert_eq!(absence.is_refuted(&Answer::Error("ERR".into())), None);
        }
        assert_eq!(Op::new(b"k", Action::Delete).absence(), None);
    }
}
