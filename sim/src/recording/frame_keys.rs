//! Finds the keys that a frame between nodes is about.
//!
//! Most frames name their keys. An answer has only the id of its request, and an acknowledgement only a position in the
//! stream, so the keys of requests and positions are remembered. Forwarded requests and log entries are encoded, so
//! their bytes are searched for known keys.

use std::collections::{BTreeMap, VecDeque};

use base::record::{Db, Record};
use node::wire::{Frame, keys, offers};

use crate::oracle::DbKey;

/// The keys of each request, by sender, receiver, kind and id.
type Asked = BTreeMap<(usize, usize, char, u64), Vec<DbKey>>;

/// The positions of frames in a stream, and their keys.
type Owed = VecDeque<(u64, Vec<DbKey>)>;

#[derive(Debug, Default)]
pub(super) struct FrameKeys {
    /// The keys to search for, longest first, since a shorter key may be a prefix of a longer one.
    known: Vec<Vec<u8>>,
    asked: Asked,
    /// The unacknowledged frames, by sender and receiver.
    owed: BTreeMap<(usize, usize), Owed>,
}

impl FrameKeys {
    pub(super) fn new(mut known: Vec<Vec<u8>>) -> Self {
        known.sort_by(|a, b| b.len().cmp(&a.len()).then(a.cmp(b)));
        Self { known, ..Self::default() }
    }

    /// Returns the keys of a frame, sorted and without duplicates.
    pub(super) fn of(&mut self, from: usize, to: usize, frame: &Frame<'_>) -> Vec<DbKey> {
        let mut keys = self.named(from, to, frame);
        if let Frame::Record { pos, .. } = frame {
            self.owed.entry((from, to)).or_default().push_back((*pos, keys.clone()));
        }
        keys.sort();
        keys.dedup();
        keys
    }

    fn named(&mut self, from: usize, to: usize, frame: &Frame<'_>) -> Vec<DbKey> {
        match *frame {
            Frame::Ack { pos, .. } => self.acknowledged(to, from, pos),
            Frame::Answer { id, .. } => self.answered((to, from, 'f', id)),
            Frame::Answers { id, .. } => self.answered((to, from, 'q', id)),
            Frame::Begin { pos: 0, .. } => {
                self.owed.remove(&(from, to));
                Vec::new()
            }
            Frame::Copy { record } | Frame::Record { record, .. } => {
                of_record(record).into_iter().collect()
            }
            Frame::Relay { id, key } => self.asks((from, to, 'f', id), vec![of(Db::EVENTUAL, key)]),
            Frame::Strong { part, .. } => self.known_in(part),
            Frame::FullAnswers { id, .. } => self.answered((to, from, 'u', id)),
            Frame::Locate { id, db, key, .. } => self.asks((from, to, 'l', id), vec![of(db, key)]),
            Frame::Located { id, .. } => self.answered((to, from, 'l', id)),
            Frame::Offer { db, entries } => {
                offers(entries).flatten().map(|(_, key)| of(db, key)).collect()
            }
            Frame::Query { id, db, keys: list } => {
                let found = keys(list).flatten().map(|key| of(db, key)).collect();
                self.asks((from, to, 'q', id), found)
            }
            Frame::QueryFull { id, db, keys: list } => {
                let found = keys(list).flatten().map(|key| of(db, key)).collect();
                self.asks((from, to, 'u', id), found)
            }
            // All other frames are about slots, members or the link itself.
            _ => Vec::new(),
        }
    }

    fn asks(&mut self, question: (usize, usize, char, u64), keys: Vec<DbKey>) -> Vec<DbKey> {
        self.asked.insert(question, keys.clone());
        keys
    }

    fn answered(&self, question: (usize, usize, char, u64)) -> Vec<DbKey> {
        // Keep the entry, since a request may have several answers.
        self.asked.get(&question).cloned().unwrap_or_default()
    }

    fn acknowledged(&mut self, sender: usize, receiver: usize, pos: u64) -> Vec<DbKey> {
        let Some(owed) = self.owed.get_mut(&(sender, receiver)) else { return Vec::new() };
        let mut keys = Vec::new();
        while let Some((_, some)) = owed.pop_front_if(|(begins, _)| *begins < pos) {
            keys.extend(some);
        }
        keys
    }

    fn known_in(&self, op: &[u8]) -> Vec<DbKey> {
        let mut rest = op.to_vec();
        let mut found = Vec::new();
        for key in self.known.iter().filter(|key| !key.is_empty()) {
            let size = key.len();
            while let Some(at) = rest.windows(size).position(|window| window == &key[..]) {
                rest[at..at + size].fill(0);
                found.push(of(Db::STRONG, key));
            }
        }
        found
    }
}

fn of(db: Db, key: &[u8]) -> DbKey {
    (db.number(), key.to_vec())
}

fn of_record(bytes: &[u8]) -> Option<DbKey> {
    Record::decode(bytes).ok().map(|record| of(record.db, record.key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_and_acknowledgements_have_the_keys_of_their_question() {
        let mut frame_keys = FrameKeys::new(vec![b"k1".to_vec(), b"k10".to_vec()]);
        let strong = vec![of(Db::STRONG, b"k10")];
        let part = b"\x02\x00k10\x01\x00v";
        assert_eq!(frame_keys.of(0, 1, &Frame::Strong { is_last: true, part }), strong);
        let (k1, k10) = (vec![of(Db::EVENTUAL, b"k1")], vec![of(Db::EVENTUAL, b"k10")]);
        assert_eq!(frame_keys.of(0, 1, &Frame::Relay { id: 4, key: b"k10" }), k10);
        assert_eq!(frame_keys.of(1, 0, &Frame::Answer { id: 4, answer: b"" }), k10);
        assert_eq!(frame_keys.of(0, 1, &Frame::Answer { id: 4, answer: b"" }), []);
        for (pos, key, keys) in [(5, &b"k1"[..], &k1), (9, b"k10", &k10)] {
            let (version, record) = (base::record::Version::from_bits(1), &mut Vec::new());
            Record {
                db: Db::EVENTUAL,
                key,
                version,
                expires_at_ms: None,
                value: None,
                is_collection: false,
            }
            .encode(record);
            assert_eq!(frame_keys.of(0, 1, &Frame::Record { pos, record }), *keys);
        }
        let ack = |pos| Frame::Ack { generation: 1, pos };
        assert_eq!(frame_keys.of(1, 0, &ack(9)), k1);
        assert_eq!(frame_keys.of(1, 0, &ack(12)), k10);
        assert_eq!(frame_keys.of(1, 0, &ack(12)), []);
    }
}
