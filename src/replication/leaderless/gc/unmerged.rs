//! Saves the writes that a node discards when it [catches up](super::catch_up), because no other member may ever have
//! had them. They are encoded as RESP commands, which the driver makes durable before the removal is logged.

use base::{
    probe::{Hook, reached},
    proto::append_header,
    record::{Db, Record},
};

/// Maximum bytes of commands that one turn saves, not counting the last command. The next repair pass finds the
/// remaining writes.
const SAVED_PER_TURN: usize = 8 * 1024 * 1024;

#[derive(Clone, Debug, Default)]
pub(crate) struct Unmerged {
    /// The encoded commands that the driver has not taken yet.
    commands: Vec<u8>,
    /// The database of the last SELECT in `commands`.
    selected: Option<Db>,
    count: u64,
}

impl Unmerged {
    /// Returns the number of writes that this incarnation has saved.
    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) const fn is_full(&self) -> bool {
        self.commands.len() > SAVED_PER_TURN
    }

    pub(super) fn push(&mut self, record: &Record<'_>) {
        reached(Hook::UnmergedSaved);
        if self.selected.replace(record.db) != Some(record.db) {
            self.command(&[b"SELECT", record.db.name().as_bytes()]);
        }
        let (key, value) = (record.key, record.value.unwrap_or_default());
        match record.expires_at_ms {
            Some(end) => self.command(&[b"SET", key, value, b"PXAT", end.to_string().as_bytes()]),
            None => self.command(&[b"SET", key, value]),
        }
        self.count += 1;
    }

    /// Returns the commands added since the last call, if any. They start with a SELECT.
    pub(crate) fn take(&mut self) -> Option<Vec<u8>> {
        self.selected.take().map(|_| std::mem::take(&mut self.commands))
    }

    fn command(&mut self, words: &[&[u8]]) {
        append_header(b'*', words.len() as u64, &mut self.commands);
        for word in words {
            append_header(b'$', word.len() as u64, &mut self.commands);
            self.commands.extend_from_slice(word);
            self.commands.extend_from_slice(b"\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::Version;

    #[test]
    fn each_batch_selects_its_databases_and_keeps_expiries() {
        let mut unmerged = Unmerged::default();
        let mut batch = |writes: &[(Db, Option<u64>)]| {
            for &(db, expires_at_ms) in writes {
                let (version, value) = (Version::NONE, Some(&b"v"[..]));
                unmerged.push(&Record {
                    db,
                    key: b"k",
                    version,
                    expires_at_ms,
                    value,
                    is_collection: false,
                });
            }
            let text = String::from_utf8(unmerged.take()?).expect("text");
            Some(
                text.lines()
                    .filter(|line| !line.starts_with(['*', '$']))
                    .collect::<Vec<_>>()
                    .join(" "),
            )
        };
        let first = batch(&[(Db::QUORUM, None), (Db::EVENTUAL, None), (Db::EVENTUAL, Some(7))]);
        assert_eq!(
            first.as_deref(),
            Some("SELECT quorum SET k v SELECT eventual SET k v SET k v PXAT 7")
        );
        assert_eq!(batch(&[]), None);
        assert_eq!(batch(&[(Db::EVENTUAL, None)]).as_deref(), Some("SELECT eventual SET k v"));
    }
}
