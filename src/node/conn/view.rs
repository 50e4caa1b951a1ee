//! What others see of a connection, and what they may send to its client.

use std::hash::{Hash, Hasher};

use super::{Connection, Note};
use base::record::Db;
use data::command::Spec;

/// The last command, and the size of its request. It is no part of the state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Last(pub(super) Option<&'static Spec>, pub(super) usize);

impl Hash for Last {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Connection {
    /// Unique in the node.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Set by CLIENT SETNAME.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// The client's library and its version.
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

    /// Bytes of the last request.
    pub const fn last_size(&self) -> usize {
        self.last.1
    }

    /// Bytes that were read and not carried out.
    pub fn unparsed(&self) -> usize {
        self.tail.len()
    }

    /// How many more fit without an allocation.
    pub fn unparsed_room(&self) -> usize {
        self.tail.capacity().saturating_sub(self.tail.len())
    }

    /// The number of requests since MULTI, if there was one, and the memory that they take.
    pub fn queued(&self) -> (Option<usize>, usize) {
        (self.multi.queued(), self.multi.memory())
    }

    pub fn reply_memory(&self) -> usize {
        self.replies.memory()
    }

    /// Bytes of replies that were not sent.
    pub const fn unwritten(&self) -> usize {
        match &self.finishing {
            Some(finishing) => self.replies.size() + finishing.pushed.len(),
            None => self.replies.size(),
        }
    }

    /// Bytes of replies that the client could read, or that wait only for the disk.
    pub const fn unread(&self) -> usize {
        self.replies.unread()
    }

    /// Shows the requests whose replies had to wait and need not any more: each note, its words, and
    /// the client's name.
    pub fn take_ended(&mut self, mut show: impl FnMut(&Note, &[u8], &[u8])) {
        self.replies.take_ended(|note, words| show(note, words, &self.name));
    }

    /// Sends something that is no reply, between replies.
    pub fn push_message(&mut self, bytes: &[u8]) {
        let is_over = self.closing && !self.owes_confirmation();
        match &mut self.finishing {
            _ if is_over => {}
            Some(finishing) => finishing.pushed.extend(bytes),
            None => self.replies.push_message(bytes),
        }
    }
}
