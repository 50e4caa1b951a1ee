//! A queue of bytes between the thread that reads a source and the thread that writes to the target.
//!
//! Redis keeps the writes that arrive during a snapshot in memory, and disconnects the replica when they exceed a
//! limit. So the source is read at its own speed, and what the target can't take yet waits here: in memory at first,
//! and then in temporary files. Only when those are full too does the source have to wait.

use std::{
    collections::VecDeque,
    env,
    fs::File,
    io::{self, BufRead, Read},
    ops::Range,
    os::unix::fs::FileExt as _,
    sync::{Arc, MutexGuard},
    time::{Duration, Instant},
};

use tool::runtime::{self, Monitor};

/// Maximum bytes that wait in memory, for all streams together.
const MEMORY_SIZE_MAX: u64 = 64 * 1024 * 1024;
/// Maximum bytes that wait in files, for all streams together. They also take at most half of the free space.
const FILES_SIZE_MAX: u64 = 64 * 1024 * 1024 * 1024;
/// A new file is begun after this many bytes, so that the space of those that have been read is freed.
const FILE_SIZE: u64 = 256 * 1024 * 1024;
/// Small reads are merged into chunks of about this size.
const CHUNK_SIZE: u64 = 256 * 1024;

pub(super) struct Spool {
    queue: Monitor<Queue>,
}

#[derive(Default)]
struct Queue {
    chunks: VecDeque<(Chunk, Instant)>,
    in_memory: u64,
    in_files: u64,
    memory_max: u64,
    files_max: u64,
    /// The file that is being appended to, and its size.
    file: Option<(Arc<File>, u64)>,
    /// When the chunk that the reader took last had arrived.
    taken: Option<Instant>,
    /// Why no more bytes will come.
    end: Option<String>,
}

enum Chunk {
    File(Arc<File>, Range<u64>),
    Memory(Vec<u8>),
}

impl Spool {
    /// Creates the spool of one of this many streams.
    pub(super) fn new(streams: usize) -> Self {
        let disk = rustix::fs::statvfs(env::temp_dir());
        let free = disk.map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let share = |size: u64| size / streams as u64;
        Self::with_limits(share(MEMORY_SIZE_MAX), share(FILES_SIZE_MAX.min(free / 2)))
    }

    fn with_limits(memory_max: u64, files_max: u64) -> Self {
        let queue = Queue { memory_max, files_max, ..Queue::default() };
        Self { queue: Monitor::new(queue) }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Appends bytes, which must not be empty. Returns false if there is no room for them now, or the spool has ended.
    pub(super) fn push(&self, bytes: &[u8]) -> bool {
        self.queue.update(|queue| {
            queue.end.is_none() && (queue.keep(bytes) || queue.write(bytes).is_some())
        })
    }

    /// Takes no more bytes. The reader still gets those that are waiting. Only the first reason is kept.
    pub(super) fn end(&self, why: &str) {
        self.queue.update(|queue| _ = queue.end.get_or_insert_with(|| why.to_owned()));
    }

    /// Drops the bytes that are waiting. Call it only after [`Self::end`].
    pub(super) fn discard(&self) {
        let mut queue = self.lock();
        queue.chunks.clear();
        (queue.in_memory, queue.in_files) = (0, 0);
    }

    pub(super) fn why_ended(&self) -> Option<String> {
        self.lock().end.clone()
    }

    /// Returns the number of bytes that are waiting.
    pub(super) fn size(&self) -> u64 {
        let queue = self.lock();
        queue.in_memory + queue.in_files
    }

    /// Returns how long ago the bytes that the reader is working on arrived.
    pub(super) fn delay(&self) -> Duration {
        self.lock().taken.map_or(Duration::ZERO, runtime::since)
    }

    /// Waits for the next chunk. Returns no bytes at the end.
    fn pop(&self) -> io::Result<Vec<u8>> {
        self.lock().taken = None;
        let is_ready = |queue: &Queue| !queue.chunks.is_empty() || queue.end.is_some();
        let mut queue = self.queue.wait_until(Duration::MAX, is_ready);
        let Some((chunk, arrived)) = queue.chunks.pop_front() else { return Ok(Vec::new()) };
        queue.taken = Some(arrived);
        match chunk {
            Chunk::Memory(bytes) => {
                queue.in_memory -= bytes.len() as u64;
                Ok(bytes)
            }
            Chunk::File(file, range) => {
                queue.in_files -= range.end - range.start;
                queue.file = queue.file.take().filter(|_| queue.in_files > 0);
                drop(queue);
                let mut bytes = vec![0; (range.end - range.start) as usize];
                file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
            }
        }
    }
}

impl Queue {
    /// Appends bytes in memory, if there is room. While bytes wait in files, later ones go there too, so that small
    /// reads are merged.
    fn keep(&mut self, bytes: &[u8]) -> bool {
        if self.in_memory >= self.memory_max || self.in_files > 0 {
            return false;
        }
        self.in_memory += bytes.len() as u64;
        match self.chunks.back_mut() {
            Some((Chunk::Memory(last), _)) if (last.len() + bytes.len()) as u64 <= CHUNK_SIZE => {
                last.extend_from_slice(bytes);
            }
            _ => self.chunks.push_back((Chunk::Memory(bytes.to_vec()), runtime::now())),
        }
        true
    }

    /// Appends bytes in a file. A disk that fails counts as full.
    fn write(&mut self, bytes: &[u8]) -> Option<()> {
        if self.in_files >= self.files_max {
            return None;
        }
        let (file, start) = match self.file.take().filter(|(_, size)| *size < FILE_SIZE) {
            Some(open) => open,
            None => (Arc::new(tempfile::tempfile().ok()?), 0),
        };
        file.write_all_at(bytes, start).ok()?;
        let end = start + bytes.len() as u64;
        match self.chunks.back_mut() {
            Some((Chunk::File(_, last), _)) if start > 0 && end - last.start <= CHUNK_SIZE => {
                last.end = end;
            }
            _ => {
                self.chunks.push_back((Chunk::File(Arc::clone(&file), start..end), runtime::now()))
            }
        }
        self.in_files += bytes.len() as u64;
        self.file = Some((file, end));
        Some(())
    }
}

/// The reading side of a spool.
pub(super) struct SpoolReader<'a> {
    pub(super) spool: &'a Spool,
    chunk: Vec<u8>,
    consumed: usize,
}

impl<'a> SpoolReader<'a> {
    pub(super) const fn new(spool: &'a Spool) -> Self {
        Self { spool, chunk: Vec::new(), consumed: 0 }
    }

    /// Whether all bytes that have arrived so far have been read.
    pub(super) fn is_drained(&self) -> bool {
        self.consumed == self.chunk.len() && self.spool.size() == 0
    }
}

impl Read for SpoolReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.fill_buf()?.read(buffer)?;
        self.consume(size);
        Ok(size)
    }
}

impl BufRead for SpoolReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.consumed == self.chunk.len() {
            (self.chunk, self.consumed) = (self.spool.pop()?, 0);
        }
        Ok(&self.chunk[self.consumed..])
    }

    fn consume(&mut self, size: usize) {
        self.consumed += size;
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::any};

    use super::*;

    proptest::proptest! {
        #[test]
        fn bytes_keep_their_order_and_limits(steps in vec((vec(any::<u8>(), 1..40), 0..60_usize), 0..60)) {
            let spool = Spool::with_limits(50, 100);
            let (mut reader, mut pushed, mut read) = (SpoolReader::new(&spool), Vec::new(), Vec::new());
            for (bytes, wanted) in steps {
                if spool.push(&bytes) {
                    pushed.extend(bytes);
                } else {
                    assert!(spool.size() >= 100);
                }
                assert!(spool.size() < 150 + 2 * 40);
                let ready = wanted.saturating_sub(30).min(pushed.len() - read.len());
                reader.by_ref().take(ready as u64).read_to_end(&mut read).unwrap();
            }
            spool.end("closed");
            reader.read_to_end(&mut read).unwrap();
            assert_eq!(read, pushed);
        }
    }
}
