//! Pub/Sub.
//!
//! A message is stored as a note among the changes of a Raft entry. So it is sent if and only if its request commits,
//! and all subscribers see the same order.
//!
//! ```text
//!   kind 7, topic u8, channel after its size u32, payload
//! ```
//!
//! | module | what it owns |
//! |---|---|
//! | `topics` | a map by channel and pattern, and the patterns that match a channel |
//! | `events` | the classes of keyspace events that are enabled |
//! | `keyspace` | the events that the changes of a command stand for |
//! | `listening` | the notes for listening clients: of reads in scripts, subscriptions in transactions, and flushes |

mod events;
pub(crate) mod keyspace;
mod listening;
mod topics;

pub use events::Events;
pub use listening::{Listening, Place, Reader};
pub(crate) use topics::Counts;
pub use topics::{Audience, Fit, Topic, Topics};

use crate::store::strong::{Change, NoteKind};
use base::record::fields::Fields;

/// The kind of the note that holds a message.
pub const MESSAGE_NOTE: u8 = NoteKind::Message as u8;
/// Maximum size of a channel's name in bytes, which is enough for the keyspace channel of the longest key.
pub const CHANNEL_SIZE_MAX: usize = 128 * 1024;
pub const PATTERN_SIZE_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// [`Topic::Channel`] or [`Topic::Shard`].
    pub topic: Topic,
    pub channel: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> Message<'a> {
    pub fn encode(&self, changes: &mut Vec<u8>) {
        let size = (self.channel.len() as u32).to_le_bytes();
        let parts = [&[self.topic as u8], &size[..], self.channel, self.payload];
        Change::encode_note(MESSAGE_NOTE, &parts, changes);
    }

    /// Whether the message is on a channel of keyspace events.
    #[must_use]
    pub fn is_keyspace_event(&self) -> bool {
        let kinds = ["keyspace@", "keyevent@", "subkeyspace@", "subkeyevent@", "subkeyspaceevent@"];
        let name = self.channel.strip_prefix(b"__").filter(|_| self.topic == Topic::Channel);
        name.is_some_and(|name| kinds.iter().any(|kind| name.starts_with(kind.as_bytes())))
    }

    /// Decodes a message. Returns `None` if the note is of another kind.
    #[inline]
    #[must_use]
    pub fn decode(note: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(note.strip_prefix(&[MESSAGE_NOTE])?);
        let topic = Topic::numbered(fields.u8()?).filter(|topic| *topic != Topic::Pattern)?;
        Some(Self { topic, channel: fields.long()?, payload: fields.rest()? })
    }
}
