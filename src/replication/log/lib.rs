//! The write-ahead log and its checkpoints: all that a node stores in its data directory to survive a restart.
//!
//! A SET is durable at a node once this crate has written and synced the Raft entry with its change. The crate knows
//! nothing of commands or of the network. It works on a [`Disk`] that is passed in, so the same code runs on a real
//! directory and on a simulated one. It does not lock the directory: the caller must do that before it opens one.
//!
//! # Writing
//!
//! 1. All parts of the node hand their records to [`GroupCommit`]. Such a record is called an [`Entry`], and is not
//!    necessarily a Raft entry. Whatever arrives while the disk is writing one *batch* of entries goes into the next
//!    batch, so that many writes share one sync.
//! 2. The [`Appender`] writes each batch as one *frame*, which has a checksum and a sequence number.
//! 3. The frames are appended to a file, which is called a *segment*. A new segment begins when the last one is full,
//!    and at each start of the node. One run of a node, from start to stop, is called an *incarnation*. The numbers of
//!    the frames continue across segments and incarnations.
//!
//! From time to time the node writes a *checkpoint*, a copy of all its data, so that a start need not replay the whole
//! log. The data keep changing while the checkpoint is written. So a checkpoint is exact only together with the frames
//! that were logged since it began. It gets its final name after it is synced. Only then are the files that it replaces
//! renamed, and kept as history ([`kept`]).
//!
//! ```text
//!   identity                         which node owns the directory, and its last incarnation
//!   checkpoint-0000000000000351      the effect of all frames before frame 0x351
//!   log-0000000000000200             frames 0x200 to 0x3ff; a start needs only those from 0x351 on
//!   log-0000000000000400             frames from 0x400 on; only the last segment grows
//!   old-checkpoint-..., old-log-...  history: replaced files, which a normal start does not read
//!   checkpoint.tmp, identity.tmp     unfinished files, which the next start removes
//! ```
//!
//! # Starting
//!
//! [`open`] replays the newest checkpoint and the log after it. If it finds a bad frame, it must tell two causes apart.
//! A power failure may have interrupted a write that was not synced yet, which is normal. Or the disk has damaged a
//! frame that was synced, and acknowledged writes may be lost.
//!
//! For that purpose each frame has a *mark*: the number of the highest frame that was known to be synced when this
//! frame was written. A segment is named after its first frame, and is begun only when all earlier frames are synced.
//! Its name therefore serves as a mark too. So only the last segment can end in an interrupted write.
//!
//! - If some mark shows that the bad frame was synced, the frame is damaged, and `open` fails. It also fails if the
//!   checkpoint is damaged.
//! - Otherwise the bad frame may never have been synced, and `open` truncates the log there.
//!
//! With [`Mode::Repair`], `open` accepts damage and keeps what is intact. The node then counts as having lost data,
//! until [`recovered`] is called. The checksums detect accidents, but not deliberate forgery.
//!
//! # Other parts
//!
//! - A [`Scrubber`] rereads the files while the node runs, to find damage before a start needs them.
//! - [`archive`] copies a directory to another disk while the node writes it.
//! - [`backup`] defines the format of backup files.

#![deny(clippy::indexing_slicing)]

mod append;
pub mod archive;
pub mod backup;
mod checkpoint;
mod chunk;
pub mod damaged;
mod disk;
mod entry;
mod fallback;
mod fetch;
pub mod frame;
mod frame_reader;
mod group_commit;
pub mod header;
mod identity;
mod incarnations;
pub mod kept;
mod listing;
mod loss;
mod recover;
// Public because the tests in `sim/disk` change a file in the middle of a scan.
pub mod scan;
mod scrub;
mod sources;
mod tail;
mod unused;
mod verify;

/// The number of a batch of entries. A batch becomes durable as a whole. Unlike the numbers of frames, these numbers
/// begin again at 1 in each incarnation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Batch(pub u64);

pub use append::{Appender, Extent, SEGMENT_SIZE};
pub use checkpoint::{CheckpointWriter, Saved};
pub use chunk::{Chunk, Cursor, read_chunk};
pub use disk::{Disk, DiskError, Stat};
pub use entry::{ENTRY_HEAD_SIZE, Entry, EntryError};
pub use fetch::{FETCH_SIZE_MAX, Fetch, Fetched};
pub use frame::{PAYLOAD_SIZE_MAX, Seq};
pub use group_commit::GroupCommit;
pub use header::Owner;
pub use identity::{
    Home, IDENTITY_SIZE_MAX, Loss, Milestone, Reached, RunInfo, is_intact_identity, recovered,
    renumbered, save_configuration, save_milestone,
};
pub use incarnations::{Incarnations, Shortfall, incarnation_after};
pub use listing::{Listing, Origin, ReadError};
pub use loss::{ended, lacks_log};
pub use recover::{Mode, OpenError, Opened, Report, Salvaged, open, open_while};
pub use scan::{Cut, Fault, Finding, Progress};
pub use scrub::{Scrubbed, Scrubber};
pub use tail::Tail;
pub use unused::{clear, is_unused};
pub use verify::{Verified, home_of_files, owner_of_files, verify, verify_history};
