//! The values that one key of a weaker database may hold, given the writes of its only client.
//!
//! In the quorum database an acknowledged write replaces all earlier ones except those in doubt. In the eventual
//! database a read may return any write since the members last *agreed*, which means that they all had the same record
//! of the key on disk. The next write that they agree on must be one that no other write has replaced. A write replaces
//! the one that they had agreed on, and the earlier writes of its connection.

/// A SET or a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Value {
    /// The number that the SET wrote, or `None` for a deletion.
    pub(super) number: Option<u64>,
    /// Before `lasts` the value has expired by no clock. After `ends` it has expired by all clocks.
    pub(super) lasts: u64,
    pub(super) ends: u64,
}

impl Value {
    pub(super) const ABSENT: Self = Self::lasting(None);

    pub(super) const fn lasting(number: Option<u64>) -> Self {
        Self { number, lasts: u64::MAX, ends: u64::MAX }
    }

    const fn may_be_absent(&self, at: u64) -> bool {
        self.number.is_none() || self.lasts <= at
    }
}

/// What a reply reveals about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    Absent,
    Number(u64),
    /// DEL returned 1, so the key had some value.
    Present,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    /// Acknowledged on the connection with this number.
    Acknowledged(u64),
    Agreed,
    InDoubt,
    Replaced,
}

#[derive(Clone, Debug)]
pub(super) struct Register {
    values: Vec<(Value, Status)>,
}

impl Default for Register {
    fn default() -> Self {
        Self { values: vec![(Value::ABSENT, Status::Agreed)] }
    }
}

impl Register {
    /// Returns whether a request that ran from `start` to `end` may observe `shown`.
    pub(super) fn allows(&self, shown: Shown, (start, end): (u64, u64)) -> bool {
        self.values.iter().any(|(value, _)| match shown {
            Shown::Absent => value.may_be_absent(end),
            Shown::Number(number) => value.number == Some(number) && start <= value.ends,
            Shown::Present => value.number.is_some() && start <= value.ends,
        })
    }

    pub(super) fn may_have_expired(&self, at: u64) -> bool {
        self.values.iter().any(|(value, _)| value.lasts <= at)
    }

    pub(super) fn is_agreed(&self) -> bool {
        self.values.iter().all(|(_, status)| *status == Status::Agreed)
    }

    pub(super) fn add_in_doubt(&mut self, value: Value) {
        self.values.push((value, Status::InDoubt));
    }

    /// Adds an acknowledged write of the quorum database, which a majority has.
    pub(super) fn add_of_quorum(&mut self, value: Value) {
        self.values.retain(|(_, status)| *status == Status::InDoubt);
        self.values.push((value, Status::Agreed));
    }

    /// Adds an acknowledged write of the eventual database, which perhaps only one member has.
    pub(super) fn add_eventual(&mut self, value: Value, connection: u64) {
        let own = Status::Acknowledged(connection);
        for (_, status) in &mut self.values {
            if [Status::Agreed, own].contains(status) {
                *status = Status::Replaced;
            }
        }
        self.values.push((value, own));
    }

    /// Called when a disk is lost. It may have held the only copy of a write, so all writes that are not agreed become
    /// in doubt.
    pub(super) fn on_loss(&mut self) {
        let unsure = self.values.iter_mut().filter(|(_, status)| *status != Status::Agreed);
        unsure.for_each(|(_, status)| *status = Status::InDoubt);
    }

    /// Records that the members agree on a value that they have freed because it has expired. Returns whether that is
    /// allowed. The value stays in the register, because a restart brings it back from the disk.
    pub(super) fn agree_on_expired(&mut self, now: u64) -> bool {
        let fits =
            |(value, status): &&(Value, Status)| *status != Status::Replaced && value.lasts <= now;
        let left = self.values.iter().filter(fits).map(|(value, _)| (*value, Status::Agreed));
        let left = Some(Vec::from_iter(left)).filter(|left| !left.is_empty());
        left.map(|left| self.values = left).is_some()
    }

    /// Records that the members agree on the value `number`, or on none. Returns whether that is allowed.
    pub(super) fn agree(&mut self, number: Option<u64>, now: u64) -> bool {
        let mut left = self.values.iter().filter(|(_, status)| *status != Status::Replaced);
        let found = left.find_map(|(value, _)| match number {
            Some(_) => (value.number == number).then_some(*value),
            None => value.may_be_absent(now).then_some(Value::ABSENT),
        });
        found.map(|value| self.values = vec![(value, Status::Agreed)]).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn set(number: u64) -> Value {
        Value::lasting(Some(number))
    }

    #[test]
    fn a_deleted_value_may_be_read_only_until_the_members_agree() {
        let mut key = Register::default();
        key.add_eventual(set(1), 1);
        assert!(!key.clone().agree(None, 0) && key.agree(Some(1), 0));
        key.add_eventual(Value::ABSENT, 2);
        assert!(key.allows(Shown::Number(1), (0, 0)));
        assert!(!key.clone().agree(Some(1), 0) && key.agree(None, 0));
        assert!(!key.allows(Shown::Present, (0, 0)) && !key.agree(Some(1), 0));
    }

    #[test]
    fn the_last_write_of_any_connection_may_win_and_after_a_loss_any_write() {
        let mut key = Register::default();
        for (number, connection) in [(1, 1), (2, 1), (3, 2)] {
            key.add_eventual(set(number), connection);
        }
        let winners = |key: &Register| [1, 2, 3, 4].map(|it| key.clone().agree(Some(it), 0));
        assert_eq!(winners(&key), [false, true, true, false]);
        key.on_loss();
        assert_eq!(winners(&key), [true, true, true, false]);
    }

    #[test]
    fn a_value_expires_between_the_fastest_clock_and_the_slowest() {
        let mut key = Register::default();
        key.add_of_quorum(Value { number: Some(1), lasts: 10, ends: 20 });
        let may = |at| [Shown::Number(1), Shown::Absent].map(|shown| key.allows(shown, (at, at)));
        assert_eq!([9, 15, 21].map(may), [[true, false], [true, true], [false, true]]);
    }
}
