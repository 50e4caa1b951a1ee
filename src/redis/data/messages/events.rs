//! The classes of keyspace events that are enabled, by the letters of `notify-keyspace-events`.

use std::fmt::{self, Write as _};

/// The class letters, in the order in which Redis shows them. A letter's index here is the number of its bit.
const LETTERS: &[u8; 19] = b"g$lshzxetdnocKEmSTV";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Events(u32);

impl Events {
    pub const NONE: Self = Self(0);
    pub(crate) const GENERIC: Self = Self::of(b'g');
    pub(crate) const STRING: Self = Self::of(b'$');
    pub(crate) const LIST: Self = Self::of(b'l');
    pub(crate) const SET: Self = Self::of(b's');
    pub(crate) const HASH: Self = Self::of(b'h');
    pub(crate) const SORTED_SET: Self = Self::of(b'z');
    pub(crate) const EXPIRED: Self = Self::of(b'x');
    pub const EVICTED: Self = Self::of(b'e');
    pub(crate) const STREAM: Self = Self::of(b't');
    pub(crate) const MODULE: Self = Self::of(b'd');
    pub(crate) const NEW: Self = Self::of(b'n');
    pub(crate) const OVERWRITTEN: Self = Self::of(b'o');
    pub(crate) const TYPE_CHANGED: Self = Self::of(b'c');
    pub(crate) const MISS: Self = Self::of(b'm');
    /// `K` enables the keyspace channels, which are named after the key. `E` enables the keyevent channels, which are
    /// named after the event.
    pub(super) const BY_KEY: Self = Self::of(b'K');
    pub(super) const BY_EVENT: Self = Self::of(b'E');
    /// `S`, `T` and `V` enable the subkey channels, whose messages name the fields of a hash. They are named after the
    /// key, after the event, and after both.
    pub(super) const FIELDS_BY_KEY: Self = Self::of(b'S');
    pub(super) const FIELDS_BY_EVENT: Self = Self::of(b'T');
    pub(super) const FIELDS_BY_BOTH: Self = Self::of(b'V');
    const FIELDS: u32 = Self::FIELDS_BY_KEY.0 | Self::FIELDS_BY_EVENT.0 | Self::FIELDS_BY_BOTH.0;
    /// The classes that `A` stands for.
    const DEFAULT: Self = Self(Self::NEW.0 - 1);

    const fn of(letter: u8) -> Self {
        let mut place = 0;
        while LETTERS[place] != letter {
            place += 1;
        }
        Self(1 << place)
    }

    /// Parses the value of `notify-keyspace-events`. Returns `None` if a letter is unknown.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let bits = letters.iter().try_fold(0, |bits, letter| match letter {
            b'A' => Some(bits | Self::DEFAULT.0),
            _ => LETTERS.contains(letter).then(|| bits | Self::of(*letter).0),
        });
        bits.map(Self)
    }

    /// Whether any event is published.
    #[inline(always)]
    #[must_use]
    pub const fn is_on(self) -> bool {
        self.0 & (Self::BY_KEY.0 | Self::BY_EVENT.0 | Self::FIELDS) != 0
    }

    /// Whether any subkey channel is enabled.
    #[inline(always)]
    #[must_use]
    pub const fn names_fields(self) -> bool {
        self.0 & Self::FIELDS != 0
    }

    /// Whether `o` or `c` is enabled. A node of protocol 22 can't parse those letters, and would publish nothing.
    #[inline(always)]
    #[must_use]
    pub const fn reports_overwrites(self) -> bool {
        self.0 & (Self::OVERWRITTEN.0 | Self::TYPE_CHANGED.0) != 0
    }

    #[inline(always)]
    pub(crate) const fn has(self, class: Self) -> bool {
        self.0 & class.0 == class.0
    }
}

impl fmt::Display for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = *self;
        if self.has(Self::DEFAULT) {
            f.write_char('A')?;
            left.0 &= !Self::DEFAULT.0;
        }
        let mut letters = LETTERS.iter().filter(|letter| left.has(Self::of(**letter)));
        letters.try_for_each(|letter| f.write_char(char::from(*letter)))
    }
}

#[cfg(test)]
mod tests {
    use super::Events;

    #[test]
    fn letters_are_shown_in_the_order_of_redis() {
        let cases = [
            ("KEA", "AKE"),
            ("nExl", "lxnE"),
            ("mnA", "Anm"),
            ("EcmonA", "AnocEm"),
            ("dtexzhsl$g", "A"),
            ("VTShK", "hKSTV"),
            ("", ""),
        ];
        for (given, shown) in cases {
            assert_eq!(Events::parse(given.as_bytes()).unwrap().to_string(), shown);
        }
        assert_eq!(Events::parse(b"KQ"), None);
        assert!(!Events::parse(b"A").unwrap().is_on());
    }
}
