//! The position in a source's stream, which the target stores together with the data.

use std::fmt;

use client::Value;

/// Number of hex digits in a replication id.
const ID_SIZE: usize = 40;

/// How much of a replication stream has been applied, after a complete copy. Its text is `ID:OFFSET:DB:SETTINGS`,
/// followed by `:DB,DB,...` if the user chose the databases.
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
    /// The source databases that are followed. Empty if all are, or if an earlier release wrote the position.
    pub(crate) databases: Vec<u64>,
}

impl Position {
    pub(super) const fn new(id: String, offset: u64, settings: u32) -> Self {
        Self { id, offset, db: 0, settings, databases: Vec::new() }
    }

    /// Returns `None` for any other text, such as that of an incomplete copy.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parts = Vec::from_iter(text.splitn(5, ':'));
        let (&[id, offset, db, settings], list) = parts.split_first_chunk()?;
        let databases = list.iter().flat_map(|list| list.split(','));
        Some(Self {
            id: is_id(id).then(|| id.to_owned())?,
            offset: parse_offset(offset)?,
            db: db.parse().ok()?,
            settings: u32::from_str_radix(settings, 16).ok()?,
            databases: databases.map(|db| db.parse().ok()).collect::<Option<_>>()?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{:08x}", self.id, self.offset, self.db, self.settings)?;
        for (index, db) in self.databases.iter().enumerate() {
            write!(f, "{}{db}", if index == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}

/// A place in a replication stream.
#[derive(Clone, Debug)]
pub(crate) struct Point {
    pub(crate) id: String,
    pub(crate) offset: u64,
}

impl Point {
    /// Reads a point from two fields of INFO.
    pub(crate) fn of(info: &Value, id: &str, offset: &str) -> Option<Self> {
        let offset = info.info_field(offset)?.parse().ok()?;
        Some(Self { id: info.info_field(id)?.to_owned(), offset })
    }

    /// Returns the words with which FOLLOW STOP and FOLLOW SYNCED require that `stream` has reached this point.
    pub(crate) fn condition(&self, stream: &str) -> [String; 3] {
        [stream.to_owned(), self.id.clone(), self.offset.to_string()]
    }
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
        for (list, databases) in [("", vec![]), (":0,5", vec![0, 5])] {
            let position =
                Position { db: 5, databases, ..Position::new("ab".repeat(20), 77, 0xbeef) };
            let text = format!("{}:77:5:0000beef{list}", position.id);
            assert_eq!(position.to_string(), text);
            assert_eq!(Position::parse(&text), Some(position));
        }
        for text in
            [String::new(), format!("copy:1:{}:7:0:0", "a".repeat(40)), "ab:1:0:0".to_owned()]
        {
            assert_eq!(Position::parse(&text), None, "{text}");
        }
    }
}
