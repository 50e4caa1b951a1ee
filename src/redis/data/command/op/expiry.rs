//! EXPIRE, TTL and related commands. Times are Unix milliseconds.
//!
//! A time to live counts from when the operation is executed, by the clock of the node that assigns the version. The
//! same clock later decides that the value has expired.

use super::{
    held::Held,
    options::{Expiry, TimeForm, When},
};

/// The new expiry of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::command) enum End {
    /// The expiry is in the past, so the key is deleted.
    Over,
    /// The expiry is in the future, or `None` if the key never expires.
    Open(Option<u64>),
}

impl Expiry {
    /// Returns the new expiry if the operation is executed at `wall_ms`, and the times up to `due_ms` have passed.
    #[inline]
    pub(in crate::command) fn end(
        self,
        held: Option<Held<'_>>,
        (wall_ms, due_ms): (u64, u64),
    ) -> End {
        let at = match self {
            Self::At(at) => at,
            Self::In(span) => i64::try_from(wall_ms).unwrap_or(i64::MAX).saturating_add(span),
            Self::Keep => return End::Open(held.and_then(|held| held.expires_at_ms)),
            Self::Never => return End::Open(None),
        };
        match u64::try_from(at) {
            Ok(at) if at > due_ms => End::Open(Some(at)),
            Ok(_) | Err(_) => End::Over,
        }
    }

    /// Returns the expiry of a new value, without regard to the key's current value. `None` means that it is in the
    /// past, and `Some(None)` that the value never expires.
    #[must_use]
    #[inline]
    pub fn unheld(self, wall_ms: u64) -> Option<Option<u64>> {
        match self.end(None, (wall_ms, wall_ms)) {
            End::Over => None,
            End::Open(end) => Some(end),
        }
    }
}

impl When {
    /// Whether `after` may replace the expiry `before`. A time in the past counts as 0.
    pub(in crate::command) fn is_met(self, before: Option<u64>, after: End) -> bool {
        let after = match after {
            End::Over => 0,
            End::Open(after) => after.unwrap_or(u64::MAX),
        };
        let last = before.unwrap_or(u64::MAX);
        !(self.never && before.is_some()
            || self.ends && before.is_none()
            || self.later && after <= last
            || self.earlier && after >= last)
    }
}

/// `expiry` is `None` for an absent key, and `Some(None)` for one that never expires.
pub(in crate::command) fn time_to_live(
    expiry: Option<Option<u64>>,
    form: TimeForm,
    wall_ms: u64,
) -> i64 {
    let Some(expiry) = expiry else { return -2 };
    let Some(end) = expiry else { return -1 };
    let time = if form.absolute { end } else { end.saturating_sub(wall_ms) };
    // Seconds are rounded to the nearest, as in Redis.
    let time = if form.millis { time } else { time.saturating_add(500) / 1000 };
    i64::try_from(time).unwrap_or(i64::MAX)
}
