//! Applies what one primary sends: its snapshot, if there is one, and then its commands.
//!
//! Commands are gathered into a batch for as long as more have already arrived. So a quiet source has the lag of one
//! commit, and a busy one gets large batches. Every shard gets every position, even with no command for it.
//!
//! An offset counts bytes, except in the log of a quorate source. There the stream names the position after each entry,
//! and a unit is a whole entry.

use std::{io::BufRead as _, sync::atomic::Ordering::Relaxed};

use base::{
    limits::Limits,
    proto::{Args, Dialect, Progress, Step, Workspace, next_request},
};

use super::{
    commands::Translator,
    copy::{Loaded, NewCopy},
    deletions::DeletionCheck,
    halt::Halt,
    position::{Position, Stamp, parse_offset},
    report::{Gauges, Report},
    selection::{Routes, Selection},
    snapshot::Snapshot,
    spool::SpoolReader,
    writer::{BATCH_SIZE, Writer},
};

pub(super) struct Stream<'a> {
    pub(super) selection: &'a Selection,
    pub(super) report: &'a Report,
    pub(super) routes: &'a Routes,
    pub(super) gauges: &'a Gauges,
    /// One for each shard.
    pub(super) writers: Vec<Writer<'a>>,
    /// The position after the last complete unit.
    pub(super) position: Position,
    /// `None` unless the source is a cluster.
    pub(super) deletions: Option<DeletionCheck>,
}

impl Stream<'_> {
    /// Applies commands until something stops the stream.
    pub(super) fn run(mut self, input: &mut SpoolReader<'_>) -> Halt {
        // After a crash, some shards may be ahead of the position from which the source continues.
        let ahead = Vec::from_iter(self.writers.iter().map(committed_offset));
        match self.apply(input, &ahead) {
            // What came before is valid, so the target gets it.
            Ok(halt) => self.commit(&ahead).err().unwrap_or(halt),
            Err(halt) => halt,
        }
    }

    /// Loads the snapshot. The caller must finish the copy before `run`, which goes on with the stream `name`.
    pub(super) fn load(
        &mut self,
        copy: NewCopy<'_>,
        name: &str,
        input: &mut SpoolReader<'_>,
    ) -> Result<Loaded, Halt> {
        let Self { selection, routes, report, .. } = *self;
        let writers = &mut self.writers;
        let snapshot = Snapshot {
            selection,
            routes,
            report,
            writers,
            copy,
            keys: 0,
            batches: 0,
            string_size_max: usize::MAX,
        };
        let loaded = snapshot.load(input, &self.position)?;
        self.position.clone_from(&loaded.position);
        self.writers.iter_mut().for_each(|it| it.continue_at(name, &loaded.position.to_string()));
        Ok(loaded)
    }

    /// Applies commands, and returns why the source's stream can't go on. Fails if the target is the reason. `ahead`
    /// has the offset up to which each shard already has the commands.
    fn apply(&mut self, input: &mut SpoolReader<'_>, ahead: &[u64]) -> Result<Halt, Halt> {
        let mut translator =
            Translator::new(self.selection, self.routes, self.report, self.position.db);
        let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
        let (mut buffer, mut start, mut offset) = (Vec::new(), 0, self.position.offset);
        loop {
            let rest = &buffer[start..];
            if rest.first().is_some_and(|first| *first != b'*') {
                return Ok(self.damaged(offset));
            }
            match next_request(
                rest,
                Dialect::Resp,
                false,
                &Limits::DEFAULT,
                &mut workspace,
                &mut progress,
            ) {
                Step::Complete { args, consumed, .. } if self.position.stamp.is_some() => {
                    start += consumed;
                    if let Err(halt) =
                        self.add_from_log(&mut translator, args, &rest[..consumed], ahead)?
                    {
                        return Ok(halt);
                    }
                    offset = self.position.offset;
                }
                Step::Complete { args, consumed, .. } => {
                    (start, offset) = (start + consumed, offset + consumed as u64);
                    if let Err(halt) = self.check_deletion(args, offset, ahead)? {
                        return Ok(halt);
                    }
                    match translator.add(args, &rest[..consumed]) {
                        Ok(true) => self.end_unit(&mut translator, offset, ahead)?,
                        Ok(false) => {}
                        Err(halt) => return Ok(halt),
                    }
                }
                Step::Incomplete { need } => {
                    buffer.drain(..start);
                    buffer.shrink_to(need.max(BATCH_SIZE) * 2);
                    start = 0;
                    if input.is_drained() {
                        self.commit(ahead)?;
                    }
                    let bytes = input.fill_buf().map_err(|error| {
                        Halt::failed(format!("can't read a temporary file: {error}"))
                    })?;
                    let size = bytes.len();
                    buffer.extend_from_slice(bytes);
                    input.consume(size);
                    if size == 0 {
                        return Ok(Halt::Lost(input.spool.why_ended().unwrap_or_default()));
                    }
                    // In a log, only the distance from the committed offset is a number of bytes.
                    let base =
                        self.position.stamp.map_or(offset, |_| self.gauges.committed.load(Relaxed));
                    self.gauges.read.store(base + buffer.len() as u64, Relaxed);
                }
                _ => return Ok(self.damaged(offset)),
            }
        }
    }

    /// Takes a command of a log, whose encoding is `raw`. The inner error says why the stream can't go on.
    fn add_from_log(
        &mut self,
        translator: &mut Translator<'_>,
        args: Args<'_>,
        raw: &[u8],
        ahead: &[u64],
    ) -> Result<Result<(), Halt>, Halt> {
        let is_complete = translator.add(args, raw);
        if args.get(0) != Some(b"REPLCONF") || args.get(1) != Some(b"POSITION") {
            return Ok(is_complete.map(drop));
        }
        let text = |at| args.get(at).and_then(|word| str::from_utf8(word).ok());
        match (is_complete, text(2).and_then(parse_offset), text(3).and_then(Stamp::parse)) {
            // The source repeats its position as a sign of life.
            (Ok(true), Some(index), Some(_)) if index == self.position.offset => Ok(Ok(())),
            (Ok(true), Some(index), stamp @ Some(_)) if index > self.position.offset => {
                self.position.stamp = stamp;
                self.end_unit(translator, index, ahead).map(Ok)
            }
            _ => Ok(Err(self.damaged(self.position.offset))),
        }
    }

    /// The inner error says why the command that ends at `offset` may delete a key that has only moved.
    fn check_deletion(
        &mut self,
        args: Args<'_>,
        offset: u64,
        ahead: &[u64],
    ) -> Result<Result<(), Halt>, Halt> {
        let is = |name: &[u8]| args.get(0).is_some_and(|word| word.eq_ignore_ascii_case(name));
        if self.deletions.as_ref().is_none_or(|it| it.covers(offset))
            || !(is(b"del") || is(b"unlink"))
        {
            return Ok(Ok(()));
        }
        self.commit(ahead)?;
        let received = || self.gauges.read.load(Relaxed) + self.gauges.spool.size();
        Ok(self.deletions.as_mut().map_or(Ok(()), |check| check.renew(received)))
    }

    /// Adds a complete unit, which ends at `offset`, to the batches.
    fn end_unit(
        &mut self,
        translator: &mut Translator<'_>,
        offset: u64,
        ahead: &[u64],
    ) -> Result<(), Halt> {
        let mut is_full = false;
        translator.hand_over(|shard, db, command| {
            if offset > ahead[shard] {
                self.writers[shard].commands_in(db).extend_from_slice(command);
                is_full |= self.writers[shard].is_full();
            }
        });
        (self.position.offset, self.position.db) = (offset, translator.db);
        if is_full { self.send(ahead) } else { Ok(()) }
    }

    fn send(&mut self, ahead: &[u64]) -> Result<(), Halt> {
        let position = self.position.to_string();
        for (writer, ahead) in self.writers.iter_mut().zip(ahead) {
            if self.position.offset >= *ahead {
                writer.send(&position)?;
            }
        }
        self.publish_committed();
        Ok(())
    }

    /// Sends the batches, and waits until the target has everything up to the position.
    fn commit(&mut self, ahead: &[u64]) -> Result<(), Halt> {
        self.send(ahead)?;
        self.writers.iter_mut().try_for_each(Writer::finish)?;
        self.publish_committed();
        if self.position.stamp.is_some() {
            self.gauges.read.store(self.position.offset, Relaxed);
        }
        Ok(())
    }

    fn publish_committed(&self) {
        let committed = self.writers.iter().map(committed_offset).min();
        self.gauges.committed.store(committed.unwrap_or(0), Relaxed);
    }

    fn damaged(&self, offset: u64) -> Halt {
        let source = &self.report.source;
        Halt::failed(format!(
            "the stream of {source} is damaged: no valid command follows offset {offset}"
        ))
    }
}

fn committed_offset(writer: &Writer<'_>) -> u64 {
    Position::parse(&writer.confirmed).map_or(0, |position| position.offset)
}
