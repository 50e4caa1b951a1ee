//! Runs a script on a disk and checks what is replayed: every entry that was synced, then possibly more of the appended
//! entries, in order and without gaps, and nothing else.

use log::{Appender, CheckpointWriter, Disk as _, Mode, OpenError, Seq};
use quorate_disk::{Fate, MemoryDisk, Misdirection};

use super::{Replayed, entry, replay};

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Append a frame with this many entries.
    Append(u64),
    /// Append a frame with this many entries to a new segment.
    Rotate(u64),
    Sync,
    /// Sync as a separate thread would: a frame is appended between the sync and the report of its result.
    SyncAside,
    /// Pad frames until the next restart.
    Pad(u64),
    /// Start a checkpoint of all entries so far.
    Image,
    /// Write half of the checkpoint.
    Part,
    /// Write the rest of the checkpoint and finish it.
    Save,
    Close,
    Reopen,
}

#[rustfmt::skip]
pub(super) const SCRIPTS: [&[Step]; 4] = {
    use Step::{Append, Close, Image, Part, Reopen, Rotate, Save, Sync};
    [
        // Group commit, a rotation, a clean shutdown, and more writes after a restart.
        &[
            Append(1), Sync, Append(3), Append(2), Sync, Rotate(1), Append(1), Sync, Close, Reopen,
            Append(2), Sync, Append(1),
        ],
        // A checkpoint during appends, and another after a restart.
        &[
            Append(2), Sync, Rotate(1), Image, Append(1), Part, Sync, Append(3), Save, Append(1),
            Sync, Reopen, Append(1), Image, Part, Rotate(2), Save, Append(1), Close, Reopen,
            Append(1),
        ],
        // The everysec policy: appends and rotations with few syncs, and a checkpoint of unsynced entries.
        &[
            Append(3), Append(3), Rotate(3), Append(3), Image, Part, Save, Append(3), Rotate(1),
            Append(1), Reopen, Append(3), Append(1), Sync, Append(1),
        ],
        // Restarts with nothing in between, and repeated checkpoints at the same position.
        &[
            Reopen, Append(1), Reopen, Reopen, Image, Save, Image, Save, Reopen, Rotate(1), Close,
            Reopen, Close,
        ],
    ]
};

#[derive(Default)]
pub(super) struct World {
    pub(super) disk: MemoryDisk,
    /// The number and incarnation of each entry, in the order in which they were appended.
    pub(super) entries: Replayed,
    /// Number of entries that are durable, and so must be replayed.
    pub(super) synced: usize,
    appender: Option<Appender<MemoryDisk>>,
    /// The sequence number of each frame, with the total number of entries up to and including that frame.
    frames: Vec<(Seq, usize)>,
    /// Number of entries that the last startup replayed.
    replayed: usize,
    writer: Option<(CheckpointWriter<MemoryDisk>, Vec<Vec<u8>>, usize)>,
    incarnation: u64,
    segment_size: u64,
}

impl World {
    /// Plays a script on `disk` until it ends or the disk fails.
    pub(super) fn play(disk: MemoryDisk, script: &[Step], segment_size: u64) -> Self {
        let mut world = Self { disk, segment_size, ..Self::default() };
        let mut going = world.step(Step::Reopen);
        for step in script {
            going = going && world.step(*step);
        }
        world
    }

    /// Like `play` on an empty disk, but the first write from step `nth` on is misdirected to `offset` in `file`.
    pub(super) fn play_misdirected(
        script: &[Step],
        segment_size: u64,
        (nth, (file, offset)): (usize, &(String, u64)),
    ) -> Self {
        let mut world = Self { segment_size, ..Self::default() };
        let mut going = world.step(Step::Reopen);
        for (index, step) in script.iter().enumerate() {
            if index == nth {
                let misdirection = Misdirection { file: file.clone(), offset: *offset, twins: 0 };
                world.disk.misdirect(Some(misdirection));
            }
            going = going && world.step(*step);
        }
        world
    }

    /// Runs one step. Returns false if the disk failed.
    fn step(&mut self, step: Step) -> bool {
        let Self { disk, appender, writer, .. } = self;
        let done = match (step, appender.as_mut()) {
            (Step::Reopen, _) => return self.reopen(),
            (_, None) => return false,
            (Step::Append(count), Some(_)) => return self.append(count, false),
            (Step::Rotate(count), Some(_)) => return self.append(count, true),
            (Step::Sync, Some(appender)) => appender.sync(disk),
            (Step::SyncAside, Some(appender)) => {
                let (file, last) = appender.unsynced_file().expect("its name is synced");
                let result = disk.sync(file);
                self.append(1, false);
                self.appender.as_mut().expect("open").on_synced(last, result)
            }
            (Step::Pad(bytes), Some(appender)) => {
                appender.set_padding(bytes);
                Ok(())
            }
            (Step::Close, Some(appender)) => appender.close(disk),
            (Step::Image, Some(appender)) => {
                let parts =
                    self.entries.iter().map(|(number, incarnation)| entry(*number, *incarnation));
                let (parts, count) = (parts.collect(), self.entries.len());
                CheckpointWriter::begin(disk, appender.owner(), appender.last().next())
                    .map(|begun| *writer = Some((begun, parts, count)))
            }
            (Step::Part, Some(_)) => {
                let (writer, parts, _) = writer.as_mut().expect("a checkpoint was begun");
                let half = parts.len() / 2;
                parts.drain(..half).try_for_each(|part| writer.write(disk, &part))
            }
            (Step::Save, Some(_)) => {
                let (mut writer, parts, count) = writer.take().expect("a checkpoint was begun");
                parts
                    .iter()
                    .try_for_each(|part| writer.write(disk, part))
                    .and_then(|()| writer.finish(disk))
                    .map(|_| self.synced = self.synced.max(count))
            }
        };
        self.learn();
        done.is_ok()
    }

    fn append(&mut self, count: u64, rotate: bool) -> bool {
        let mut payload = Vec::new();
        for _ in 0..count {
            let number = self.entries.len() as u64 + 1;
            self.entries.push((number, self.incarnation));
            payload.extend(entry(number, self.incarnation));
        }
        let appender = self.appender.as_mut().expect("open");
        self.frames.push((appender.last().next(), self.entries.len()));
        let done = appender.append(&mut self.disk, &payload, rotate);
        self.learn();
        done.is_ok()
    }

    fn learn(&mut self) {
        let synced =
            self.appender.as_ref().map(|appender| appender.extent().synced).unwrap_or_default();
        self.synced = self.synced.max(self.count_up_to(synced));
    }

    /// Returns the number of entries in the log up to frame `seq` of the last incarnation.
    pub(super) fn count_up_to(&self, seq: Seq) -> usize {
        let counted = self.frames.iter().rfind(|(written, _)| *written <= seq);
        counted.map_or(self.replayed, |(_, count)| *count)
    }

    fn reopen(&mut self) -> bool {
        (self.appender, self.writer) = (None, None);
        let mut disk = std::mem::take(&mut self.disk);
        let opened = replay(&mut disk, &Mode::Normal);
        self.disk = disk;
        match opened {
            Ok((opened, shown)) => {
                self.expect(&shown);
                self.synced = shown.len();
                self.replayed = shown.len();
                self.entries = shown;
                self.incarnation += 1;
                self.frames.clear();
                let mut appender = opened.appender;
                appender.set_segment_size(self.segment_size);
                self.appender = Some(appender);
                true
            }
            Err(OpenError::Disk(_)) => false,
            Err(error) => panic!("a mere crash is no damage: {error}"),
        }
    }

    /// Checks the replayed entries against those that were appended and synced.
    pub(super) fn expect(&self, shown: &Replayed) {
        let so_many = self.synced..=self.entries.len();
        assert!(so_many.contains(&shown.len()), "{} came back of {so_many:?}", shown.len());
        assert_eq!(*shown, self.entries[..shown.len()]);
    }
}

/// What is lost in a crash.
#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    /// Only the process dies, so the page cache survives.
    Kill,
    /// All unsynced data has the same fate, and this many directory changes survive.
    All(Fate, usize),
    /// The dirty sector or file size with this index has the first fate, and all others have the second. All directory
    /// changes survive.
    One(usize, Fate, Fate),
    /// Everything is chosen at random from this seed.
    Seeded(u64),
}

impl Loss {
    /// A small selection, for tests in which nested crashes multiply the cases.
    pub(super) const FEW: [Self; 4] = [
        Self::Kill,
        Self::All(Fate::Lost, 0),
        Self::All(Fate::TornAfter, usize::MAX),
        Self::Seeded(1),
    ];

    /// Returns a bounded but systematic set of the losses that can happen to a disk in this state.
    pub(super) fn all(disk: &MemoryDisk) -> Vec<Self> {
        let (mut things, mut names) = (0, 0);
        let mut fate = || {
            things += 1;
            Fate::Kept
        };
        disk.clone().lose_power(&mut fate, &mut |count| {
            names = count;
            count
        });
        let fates = [Fate::Kept, Fate::Lost, Fate::TornAfter, Fate::TornBefore];
        let mut all = vec![Self::Kill];
        for kept in 0..=names {
            all.extend(fates.map(|fate| Self::All(fate, kept)));
        }
        for thing in 0..things {
            all.extend([Fate::Lost, Fate::TornAfter].map(|one| Self::One(thing, one, Fate::Kept)));
            all.push(Self::One(thing, Fate::Kept, Fate::Lost));
        }
        all.extend((0..4).map(Self::Seeded));
        all
    }

    pub(super) fn inflict(self, disk: &mut MemoryDisk) {
        let mut thing = 0;
        let mut chance = 0;
        let mut fate: Box<dyn FnMut() -> Fate> = match self {
            Self::Kill => return disk.set_fault(None),
            Self::All(fate, _) => Box::new(move || fate),
            Self::One(one, first, others) => Box::new(move || {
                thing += 1;
                if thing == one + 1 { first } else { others }
            }),
            Self::Seeded(seed) => {
                let mut rng = base::rng::Rng::new(seed);
                chance = rng.bits() as usize;
                Box::new(move || match rng.below(4) {
                    0 => Fate::Kept,
                    1 => Fate::TornAfter,
                    2 => Fate::TornBefore,
                    _ => Fate::Lost,
                })
            }
        };
        let mut names = |count: usize| match self {
            Self::All(_, kept) => kept.min(count),
            Self::Seeded(_) => chance % (count + 1),
            Self::Kill | Self::One(..) => count,
        };
        disk.lose_power(&mut fate, &mut names);
    }
}
