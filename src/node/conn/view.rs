//! Accessors that let other parts of the node inspect a connection, and push messages to its client.

use std::hash::{Hash, Hasher};

use super::{Connection, Note};
use base::record::Db;
use data::command::Spec;

/// The last command, and the size of its request in bytes. It is not part of the connection's state, so it is not
/// hashed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Last(pub(super) Option<&'static Spec>, pub(super) usize);

impl Hash for Last {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Connection {
    /// Returns the client ID, which is unique within the node.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Returns the name that CLIENT SETNAME has set.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the name and the version of the client's library.
    pub const fn library(&self) -> &[Box<[u8]>; 2] {
        &self.library
    }

    pub const fn db(&self) -> Db {
        self.db
    }

    pub const fn is_readonly(&self) -> bool {
        self.readonly
    }

    pub const fn resp(&self) -> u8 {
        if self.resp3 { 3 } else { 2 }
    }

    pub const fn last(&self) -> Option<&'static Spec> {
        self.last.0
    }

    /// Returns the size of the last request, in bytes.
    pub const fn last_size(&self) -> usize {
        self.last.1
    }

    /// Returns the number of bytes that were received but not executed yet.
    pub fn unparsed(&self) -> usize {
        self.tail.len()
    }

    /// Returns how many more bytes fit into the input buffer without an allocation.
    pub fn unparsed_room(&self) -> usize {
        self.tail.capacity().saturating_sub(self.tail.len())
    }

    /// Returns the number of requests queued since MULTI (`None` outside a transaction), and the memory that they take.
    pub fn queued(&self) -> (Option<usize>, usize) {
        (self.multi.queued(), self.multi.memory())
    }

    pub fn reply_memory(&self) -> usize {
        self.replies.memory()
    }

    /// Returns the number of reply bytes that were not sent yet.
    pub const fn unwritten(&self) -> usize {
        match &self.finishing {
            Some(finishing) => self.replies.size() + finishing.pushed.len(),
            None => self.replies.size(),
        }
    }

    /// Returns the number of reply bytes that the client could read, or that wait only for the disk.
    pub const fn unread(&self) -> usize {
        self.replies.unread()
    }

    /// Calls `show` for the requests whose replies have finished waiting, with the note, its arguments, and the
    /// client's name. Removes these notes.
    pub fn take_ended(&mut self, mut show: impl FnMut(&Note, &[u8], &[u8])) {
        self.replies.take_ended(|note, words| show(note, words, &self.name));
    }

    /// Sends a push message between replies.
    pub fn push_message(&mut self, bytes: &[u8]) {
        let is_over = self.closing && !self.owes_confirmation();
        match &mut self.finishing {
            _ if is_over => {}
            Some(finishing) => finishing.pushed.extend(bytes),
            None => self.replies.push_message(bytes),
        }
    }
}
