//! The strong databases in a backup: an image in [parts](super::stored), from `backup` to `end`.
//!
//! An image that has no end is void if another one begins. So a backup can go on with another node, though it is
//! written in one pass. `numbers` may follow the image.

use std::fmt;

use super::stored::{END, KEYS, Part};
use base::record::{Db, RECORD_SIZE_MAX, Record, Version, fields::Body};
use data::store::strong::{Change, StrongDb};

/// Bytes of a part that [`BackupWriter`] makes, unless one key takes more.
const PART_SIZE: usize = 32 * 1024;
/// An answer to SNAPSHOT may have two records of the largest size besides small ones.
const PART_SIZE_MAX: usize = 3 * RECORD_SIZE_MAX;

/// What a part of a backup says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// Whether the numbers 1 and 2 named strong databases.
    AllAreStrong(bool),
    /// An image begins, and all earlier keys are void. No key has a higher version. Of two backups of one cluster the
    /// newer one has the higher version.
    Begin(Version),
    /// The image is whole.
    End,
    /// A key may come again, with the same record.
    Keys(Keys<'a>),
}

/// The keys of one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys<'a>(&'a [u8]);

impl<'a> Keys<'a> {
    /// Those of a part that a [`BackupReader`] has accepted. Other parts than keys have none.
    #[must_use]
    pub fn of(part: &'a [u8]) -> Self {
        Self(part.strip_prefix(&[KEYS]).unwrap_or_default())
    }

    /// Each record has a value.
    pub fn iter(self) -> impl Iterator<Item = (StrongDb, Record<'a>)> {
        Change::all(self.0).filter_map(put)
    }
}

fn put(change: Option<Change<'_>>) -> Option<(StrongDb, Record<'_>)> {
    let Some(Change::Put { db, record }) = change else { return None };
    (record.db == Db::STRONG).then_some((db, record))
}

/// What is wrong with the strong databases in a backup or a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedPart(pub(super) &'static str);

impl MalformedPart {
    pub(super) const UNREADABLE: Self = Self("a part can't be read");
    const MISSING: Self = Self("a part is missing");
}

impl fmt::Display for MalformedPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the strong databases are malformed: {}", self.0)
    }
}

impl std::error::Error for MalformedPart {}

/// Checks the parts of a backup, or the answers to SNAPSHOT, in their order. It keeps no keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupReader(Stage);

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Before,
    Within {
        version: Version,
        parts: u64,
    },
    After,
}

impl BackupReader {
    /// Takes the next part.
    ///
    /// # Errors
    /// If it is malformed, or can't come here.
    pub fn take<'a>(&mut self, part: &'a [u8]) -> Result<Piece<'a>, MalformedPart> {
        let decoded = Part::decode(part).filter(|_| part.len() <= PART_SIZE_MAX);
        match (decoded.ok_or(MalformedPart::UNREADABLE)?, &mut self.0) {
            (Part::Backup(version), Stage::Before | Stage::Within { .. }) => {
                self.0 = Stage::Within { version, parts: 0 };
                Ok(Piece::Begin(version))
            }
            (Part::Keys(puts), Stage::Within { version, parts }) => {
                let fits = |change| put(change).is_some_and(|(_, one)| one.version <= *version);
                if !Change::all(puts).all(fits) {
                    return Err(MalformedPart("a key can't be read, or is newer than its image"));
                }
                *parts += 1;
                Ok(Piece::Keys(Keys(puts)))
            }
            (Part::End { parts: all }, Stage::Within { parts, .. }) => {
                (all == *parts).then_some(()).ok_or(MalformedPart::MISSING)?;
                self.0 = Stage::After;
                Ok(Piece::End)
            }
            (Part::Numbers { all_are_strong }, Stage::Before | Stage::After) => {
                Ok(Piece::AllAreStrong(all_are_strong))
            }
            _ => Err(MalformedPart("a part is out of place")),
        }
    }

    /// There are no more parts.
    ///
    /// # Errors
    /// If an image has begun and not ended.
    pub const fn finish(&self) -> Result<(), MalformedPart> {
        if matches!(self.0, Stage::Within { .. }) { Err(MalformedPart::MISSING) } else { Ok(()) }
    }
}

/// Makes the parts of a backup, each small enough for a block of its file. `write` takes them.
#[derive(Clone, Debug)]
pub struct BackupWriter {
    /// Until it is full.
    part: Vec<u8>,
    parts: u64,
}

impl BackupWriter {
    /// Begins an image. No key may have a higher version.
    pub fn begin<E>(
        version: Version,
        write: impl FnOnce(&[u8]) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut part = Vec::new();
        Part::encode_backup(version, &mut part);
        write(&part).map(|()| Self { part: vec![KEYS], parts: 0 })
    }

    /// Adds a key. Its record has a value.
    pub fn push<E>(
        &mut self,
        (db, record): (StrongDb, Record<'_>),
        write: impl FnOnce(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.part.len() + record.encoded_size() > PART_SIZE {
            self.end_part(write)?;
        }
        Change::Put { db, record }.encode(&mut self.part);
        Ok(())
    }

    pub fn finish<E>(&mut self, mut write: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        self.end_part(&mut write)?;
        let mut part = Vec::new();
        Body::of(&mut part).u8(END).u64(self.parts);
        write(&part)
    }

    /// The part which says that the numbers 1 and 2 named strong databases.
    #[must_use]
    pub fn all_are_strong() -> Vec<u8> {
        let mut part = Vec::new();
        Part::encode_numbers(true, &mut part);
        part
    }

    fn end_part<E>(&mut self, write: impl FnOnce(&[u8]) -> Result<(), E>) -> Result<(), E> {
        if self.part == [KEYS] {
            return Ok(());
        }
        self.parts += 1;
        write(&std::mem::replace(&mut self.part, vec![KEYS]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: Version = Version::from_bits(9);

    fn record(key: &[u8]) -> Record<'_> {
        let value = Some(&[7; 10_000][..]);
        Record {
            db: Db::STRONG,
            key,
            version: VERSION,
            expires_at_ms: None,
            value,
            is_collection: false,
        }
    }

    /// An image with one key in each database.
    fn image(version: Version) -> Vec<Vec<u8>> {
        let mut parts = Vec::new();
        let mut write = |part: &[u8]| {
            parts.push(part.to_vec());
            Ok::<(), ()>(())
        };
        let mut writer = BackupWriter::begin(version, &mut write).unwrap();
        StrongDb::all().for_each(|db| writer.push((db, record(b"k")), &mut write).unwrap());
        writer.finish(write).unwrap();
        parts
    }

    fn read(parts: &[Vec<u8>]) -> Result<Vec<(StrongDb, Record<'_>)>, MalformedPart> {
        let (mut reader, mut all) = (BackupReader::default(), Vec::new());
        for part in parts {
            match reader.take(part)? {
                Piece::Begin(_) => all.clear(),
                Piece::Keys(keys) => all.extend(keys.iter()),
                Piece::AllAreStrong(_) | Piece::End => {}
            }
        }
        reader.finish().map(|()| all)
    }

    #[test]
    fn an_image_is_read_back_also_after_one_that_broke_off() {
        let (parts, all) = (image(VERSION), StrongDb::all().map(|db| (db, record(b"k"))).collect());
        assert!(parts.len() > 4 && parts.iter().all(|part| part.len() <= PART_SIZE));
        let again = [&parts[..3], &parts, &[BackupWriter::all_are_strong()]].concat();
        assert_eq!(read(&again), Ok(all));
        assert_eq!(read(&parts), read(&again));
    }

    #[test]
    fn parts_that_are_missing_cut_or_out_of_place_are_refused() {
        let parts = image(VERSION);
        for at in 0..parts.len() {
            let (mut without, mut cut) = (parts.clone(), parts.clone());
            without.remove(at);
            cut[at].pop();
            assert!(read(&without).is_err() && read(&cut).is_err(), "part {at}");
        }
        assert!(read(&[&parts[..], &parts].concat()).is_err(), "two images");
        assert!(read(&image(Version::from_bits(8))).is_err(), "keys above the version");
        let mut other = parts;
        Change::Flush { db: StrongDb::FIRST, version: VERSION }.encode(&mut other[1]);
        assert!(read(&other).is_err(), "no put");
    }
}
