//! The position in a source's stream, which the target stores together with the data.

use std::fmt;

/// Number of hex digits in a replication id.
const ID_SIZE: usize = 40;

/// How much of a replication stream has been applied, after a complete copy. Its text is `ID:OFFSET:DB:SETTINGS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The source's replication id.
    pub(crate) id: String,
    /// The replication offset of the last byte that was applied.
    pub(crate) offset: u64,
    /// The source database that the stream has selected at that offset.
    pub(crate) db: u64,
    /// A hash of the flags that decide what is copied. A run with other flags must not continue from here.
    pub(crate) settings: u32,
}

impl Position {
    /// Returns `None` for any other text, such as that of an [incomplete copy](incomplete).
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [id, offset, db, settings] = Vec::from_iter(text.split(':')).try_into().ok()?;
        Some(Self {
            id: is_id(id).then(|| id.to_owned())?,
            offset: parse_offset(offset)?,
            db: db.parse().ok()?,
            settings: u32::from_str_radix(settings, 16).ok()?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{:08x}", self.id, self.offset, self.db, self.settings)
    }
}

/// Returns the position after a batch of a snapshot. `copy` is random, so that no position occurs twice.
pub(super) fn incomplete(copy: u64, batch: u64) -> String {
    format!("copy:{copy:016x}:{batch}")
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() == ID_SIZE && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Parses an offset, which in Redis has 63 bits.
pub(super) fn parse_offset(text: &str) -> Option<u64> {
    text.parse::<i64>().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_copy_has_a_position() {
        let position = Position { id: "ab".repeat(20), offset: 77, db: 5, settings: 0xbeef };
        assert_eq!(Position::parse(&position.to_string()), Some(position));
        for text in [String::new(), incomplete(1, 2), "ab:1:0:0".to_owned()] {
            assert_eq!(Position::parse(&text), None, "{text}");
        }
    }
}
