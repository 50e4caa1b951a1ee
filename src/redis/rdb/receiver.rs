//! The server that is going to read a file or a payload. Everything that is written goes by this one value.
//!
//! | release | RDB version | new in it |
//! |---|---|---|
//! | Redis 5.0 | 9 | streams |
//! | Redis 7.0 | 10 | function libraries, and the counters of streams and groups |
//! | Redis 7.2, Valkey 7.2 | 11 | the time at which a consumer was active |
//! | Redis 7.4 | 12 | hash fields that expire |
//! | Valkey 9.0 | 80 | the same, in another encoding |
//! | Redis 8.6 | 13 | the idempotent producers of streams |
//! | Redis 8.8 | 14 | pending entries that XNACK has released |

use std::fmt;

/// The major version, the minor version and the patch level.
type Release = [u16; 3];

/// The family of a server. The families differ in how they store the expiry times of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dialect {
    Redis,
    Valkey,
}

/// What data can have, and a receiver can lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Feature {
    FieldExpiry,
    Functions,
    Producers,
    ReleasedEntries,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Receiver {
    dialect: Dialect,
    release: Release,
    /// If false, the receiver has `release` or any later one.
    is_exact: bool,
}

impl Receiver {
    /// A server of which nothing is known. Its streams lack only the times at which consumers were active.
    pub const ANY_REDIS: Self = Self::since(Dialect::Redis, [7, 0, 0]);
    pub const ANY_VALKEY: Self = Self::since(Dialect::Valkey, [7, 2, 0]);
    /// A server that reads all that quorate stores, as quorate itself does.
    pub const RECENT_REDIS: Self = Self::since(Dialect::Redis, [8, 8, 0]);
    pub const ANY_REDIS_8: Self = Self::since(Dialect::Redis, [8, 0, 0]);
    pub const REDIS_6_2: Self = Self::exactly(Dialect::Redis, [6, 2, 0]);
    pub const REDIS_7_0: Self = Self::exactly(Dialect::Redis, [7, 0, 0]);

    /// Returns the server with a version such as `7.0.15`. What follows the numbers is ignored.
    #[must_use]
    pub fn with_version(dialect: Dialect, version: &[u8]) -> Option<Self> {
        let digits = str::from_utf8(version).ok()?.split(['.', '-']);
        let mut numbers = digits.map_while(|number| number.parse().ok());
        let release = [numbers.next()?, numbers.next()?, numbers.next().unwrap_or(0)];
        Some(Self::exactly(dialect, release))
    }

    /// The inverse of `to_string`.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        if let Some(version) = text.strip_prefix(b"Valkey ") {
            return Self::with_version(Dialect::Valkey, version);
        }
        Self::with_version(Dialect::Redis, text.strip_prefix(b"Redis ")?)
    }

    #[must_use]
    pub const fn dialect(self) -> Dialect {
        self.dialect
    }

    /// Whether the release is known, and not only the oldest that it can be.
    #[must_use]
    pub const fn is_exact(self) -> bool {
        self.is_exact
    }

    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self.release >= self.first_release_with(feature)
    }

    /// Returns the oldest release of the dialect that has a feature, and is not older than this one.
    #[must_use]
    pub fn with(self, feature: Feature) -> Self {
        Self { release: self.release.max(self.first_release_with(feature)), ..self }
    }

    /// Returns `known` if only a lower bound is known of this server, and `known` is a release that it may have.
    #[must_use]
    pub fn narrowed_to(self, known: Self) -> Self {
        let may_be =
            known.is_exact && known.dialect == self.dialect && known.release >= self.release;
        if may_be && !self.is_exact { known } else { self }
    }

    /// Whether the server is older than Redis 5, and so loads nothing that is written here.
    #[must_use]
    pub const fn is_too_old(self) -> bool {
        self.release[0] < 5
    }

    /// Whether the server is older than Redis 7. It then has a single append-only file, and streams without counters.
    #[must_use]
    pub const fn is_before_redis_7(self) -> bool {
        self.release[0] < 7
    }

    /// Whether streams store when each consumer was last active.
    pub(super) fn has_active_times(self) -> bool {
        self.release >= [7, 2, 0]
    }

    /// Whether a listpack has one more byte after an item of 16,383, 2,097,151 or 268,435,455 bytes. A few releases
    /// have left it out, and they read only that form. A receiver of an unknown release gets the usual one.
    pub(super) fn pads_listpacks(self) -> bool {
        let omits_padding = match self.dialect {
            Dialect::Redis => matches!(self.release, [8, 8, 0..=4] | [8, 10, 0..=3]),
            Dialect::Valkey => matches!(self.release, [8, 0, 8] | [9, 1, 0..=2]),
        };
        !(self.is_exact && omits_padding)
    }

    const fn since(dialect: Dialect, release: Release) -> Self {
        Self { dialect, release, is_exact: false }
    }

    const fn exactly(dialect: Dialect, release: Release) -> Self {
        Self { dialect, release, is_exact: true }
    }

    const fn first_release_with(self, feature: Feature) -> Release {
        match (feature, self.dialect) {
            (Feature::FieldExpiry, Dialect::Redis) => [7, 4, 0],
            (Feature::FieldExpiry, Dialect::Valkey) => [9, 0, 0],
            (Feature::Functions, Dialect::Redis | Dialect::Valkey) => [7, 0, 0],
            (Feature::Producers, Dialect::Redis) => [8, 6, 0],
            (Feature::ReleasedEntries, Dialect::Redis) => [8, 8, 0],
            // No release of Valkey has them.
            (Feature::Producers | Feature::ReleasedEntries, Dialect::Valkey) => [u16::MAX; 3],
        }
    }
}

impl Default for Receiver {
    fn default() -> Self {
        Self::ANY_REDIS
    }
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.dialect {
            Dialect::Redis => "Redis",
            Dialect::Valkey => "Valkey",
        };
        match self.release {
            [major, minor, 0] => write!(f, "{name} {major}.{minor}"),
            [major, minor, patch] => write!(f, "{name} {major}.{minor}.{patch}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(text: &str) -> Receiver {
        Receiver::parse(text.as_bytes()).expect(text)
    }

    #[test]
    fn a_name_is_read_as_it_is_written() {
        for text in ["Redis 7.0.15", "Redis 8.10", "Valkey 9.1"] {
            assert_eq!(named(text).to_string(), text);
        }
        assert_eq!(named("Valkey 9.0.0-rc1"), named("Valkey 9.0"));
        for text in ["", "Redis", "Redis 7", "Redis x.1", "Redis 70000.1", "KeyDB 6.3.4"] {
            assert_eq!(Receiver::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn only_the_releases_that_need_it_get_listpacks_without_padding() {
        for text in ["Redis 8.8", "Redis 8.8.4", "Redis 8.10.3", "Valkey 8.0.8", "Valkey 9.1.2"] {
            assert!(!named(text).pads_listpacks(), "{text}");
        }
        for text in ["Redis 8.6.9", "Redis 8.8.5", "Redis 8.10.4", "Redis 8.12", "Valkey 9.1.3"] {
            assert!(named(text).pads_listpacks(), "{text}");
        }
        assert!(Receiver::RECENT_REDIS.pads_listpacks() && Receiver::ANY_VALKEY.pads_listpacks());
    }

    #[test]
    fn a_feature_raises_a_release_no_further_than_needed() {
        for (old, feature, new) in [
            ("Redis 6.2.14", Feature::Functions, "Redis 7.0"),
            ("Redis 7.0.15", Feature::Functions, "Redis 7.0.15"),
            ("Redis 7.2.6", Feature::FieldExpiry, "Redis 7.4"),
            ("Redis 8.10.1", Feature::FieldExpiry, "Redis 8.10.1"),
            ("Valkey 8.1.4", Feature::FieldExpiry, "Valkey 9.0"),
        ] {
            assert_eq!(named(old).with(feature), named(new));
            assert_eq!(named(old).has(feature), old == new);
        }
    }
}
