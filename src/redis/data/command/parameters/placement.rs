//! The values of the settings that say where a node runs, and whether it should lead.

use std::fmt;

use super::values::{Reason, integer};

/// Maximum bytes of the name of a zone. A label of Kubernetes has at most 63.
pub const ZONE_SIZE_MAX: usize = 128;
/// The default of Redis' `replica-priority`, which is the `leader-priority` 0.
const REPLICA_PRIORITY: i32 = 100;

/// The name of an availability zone, or an empty one. It is stored inline, because settings are copied.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Zone {
    size: usize,
    bytes: [u8; ZONE_SIZE_MAX],
}

impl Zone {
    pub const NONE: Self = Self { size: 0, bytes: [0; ZONE_SIZE_MAX] };

    /// # Errors
    /// If the name is too long, or could be taken for several words or lines.
    pub fn parse(name: &[u8]) -> Result<Self, Reason> {
        let is_word = |text: &str| !text.contains(|c: char| c.is_whitespace() || c.is_control());
        if name.len() > ZONE_SIZE_MAX || !str::from_utf8(name).is_ok_and(is_word) {
            return Err(format!(
                "it must be a name without spaces, of at most {ZONE_SIZE_MAX} bytes"
            )
            .into());
        }
        let mut zone = Self { size: name.len(), ..Self::NONE };
        zone.bytes[..name.len()].copy_from_slice(name);
        Ok(zone)
    }

    /// Returns the name, or `None` if it is empty.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        str::from_utf8(&self.bytes[..self.size]).ok().filter(|name| !name.is_empty())
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name().unwrap_or_default())
    }
}

impl fmt::Debug for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name().fmt(f)
    }
}

/// Converts Redis' `replica-priority` to a `leader-priority`. Redis prefers the lowest number, except for 0, which it
/// never promotes.
///
/// # Errors
/// If Redis would reject the value.
pub fn from_replica_priority(text: &[u8]) -> Result<i32, Reason> {
    Ok(match integer(text, 0..=i64::from(i32::MAX))? {
        0 => i32::MIN,
        number => REPLICA_PRIORITY - number,
    })
}

/// Returns the nearest `replica-priority` for a `leader-priority`.
#[must_use]
pub fn to_replica_priority(priority: i32) -> i32 {
    if priority == i32::MIN { 0 } else { REPLICA_PRIORITY.saturating_sub(priority).max(1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replica_priorities_of_redis_keep_their_order_and_read_back() {
        let best_first = [1, 10, 100, 101, i32::MAX, 0];
        let priorities = best_first
            .map(|number| from_replica_priority(number.to_string().as_bytes()).expect("valid"));
        assert!(priorities.is_sorted_by(|a, b| a > b), "{priorities:?}");
        assert_eq!(priorities[2], 0);
        assert_eq!(priorities.map(to_replica_priority), best_first);
        assert_eq!(to_replica_priority(500), 1);
    }

    #[test]
    fn a_zone_is_one_word() {
        for name in ["eu-west-1a", "Zürich", &"z".repeat(ZONE_SIZE_MAX)] {
            assert_eq!(Zone::parse(name.as_bytes()).expect("valid").name(), Some(name));
        }
        assert_eq!(Zone::parse(b""), Ok(Zone::NONE));
        for name in
            [&b"a b"[..], b"a\r\nrole:master", b"\xff", b"\x1b[2J", &[b'z'; ZONE_SIZE_MAX + 1]]
        {
            assert!(Zone::parse(name).is_err(), "{name:?}");
        }
    }
}
