//! SUBSCRIBE and its kin in a transaction.
//!
//! The leader notes each in the log when the transaction comes to it, and it takes effect at that note. So a client
//! that reads a key and subscribes gets exactly the messages that were published since that read. The leader hears of
//! it only afterwards, and the reply to EXEC waits for that.

use crate::conn::Ticket;
use base::proto::{Stored, Style};
use data::command::{Command, Subscribe};

/// So many names of one request are counted by the later requests of its transaction.
const TOLD_MAX: usize = 4096;

#[derive(Clone, Debug, Hash)]
pub(super) struct Queued {
    /// How the notes name the transaction.
    pub(super) name: Vec<u8>,
    /// That of EXEC.
    pub(super) ticket: Ticket,
    pub(super) style: Style,
    requests: Stored,
    /// So many have taken effect.
    done: usize,
}

impl Queued {
    pub(super) fn new(name: Vec<u8>, ticket: Ticket, style: Style) -> Self {
        Self { name, ticket, style, requests: Stored::default(), done: 0 }
    }

    /// Keeps those requests of a transaction that subscribe, and returns all as the leader needs them. `change` gives
    /// the names that each changes, in turn.
    pub(super) fn keep(
        &mut self,
        all: &Stored,
        mut change: impl FnMut(Subscribe<'_>) -> Vec<Box<[u8]>>,
    ) -> Stored {
        let mut told = Stored::default();
        for args in all.iter() {
            let Ok(Command::Subscribe(wish)) = Command::parse(args) else {
                told.push(args);
                continue;
            };
            self.requests.push(args);
            told.push_word(wish.topic.command(wish.is_on).as_bytes());
            told.push_word(&self.name);
            change(wish).iter().take(TOLD_MAX).for_each(|name| told.push_word(name));
            told.end_request();
        }
        told
    }

    pub(super) const fn is_done(&self) -> bool {
        self.done == self.requests.len()
    }

    /// The next one, which takes effect now.
    pub(super) fn pop(&mut self) -> Option<Subscribe<'_>> {
        let args = (!self.is_done()).then(|| self.requests.get(self.done))?;
        self.done += 1;
        if let Ok(Command::Subscribe(wish)) = Command::parse(args) { Some(wish) } else { None }
    }
}
