//! Messages as a command sends them, and the events of the keys that it changes.

use super::{Mode, NEW, Tx};
use crate::{
    command::{CommandError, Spec, spec::Function},
    messages::{Audience, Events, Message, Topic, keyspace},
    store::Key,
};
use base::proto::{Args, reply::ReplyWriter};

/// So many patterns are matched in the time of one lookup.
const PATTERNS_PER_KEY: usize = 4;

impl<'a> Tx<'a> {
    /// Carries out a command, with its events.
    #[inline(always)]
    pub(in crate::tx) fn call<'r>(
        &mut self,
        (called, function): (&Spec, Function),
        args: Args<'r>,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), CommandError<'r>> {
        let before = self.changes.len();
        let outcome = function(self, args, reply);
        if self.events.is_on() {
            self.announce((called, args), before);
        }
        outcome
    }

    /// Publishes an event of a key.
    #[inline(always)]
    pub fn notify(&mut self, (class, event): (Events, &str), key: Key<'_>) {
        if self.events.has(class) {
            self.publish_event((class, event), key.bytes);
        }
    }

    /// A key is about to be written.
    #[inline(always)]
    pub(super) fn notify_if_new(&mut self, key: Key<'_>) {
        if self.events.has(Events::NEW) && self.tables.find(self.db, key).is_none() {
            self.notify(NEW, key);
        }
    }

    /// The subscribers of the whole cluster. Only the leader knows them for certain.
    pub(crate) const fn audience(&mut self) -> Option<&'a Audience> {
        self.has_seen_audience = true;
        self.needs_leader |= self.audience.is_none();
        self.audience
    }

    /// Returns how often it will be delivered.
    pub(crate) fn publish(&mut self, message: Message<'_>) -> u64 {
        self.needs_leader |= !self.leads();
        let Some(audience) = self.audience.filter(|_| self.leads()) else { return 0 };
        message.encode(self.changes);
        let patterns = audience.of(Topic::Pattern).len();
        self.charge(1 + patterns / PATTERNS_PER_KEY, message.payload.len());
        audience.receivers(message.topic, message.channel)
    }

    #[cold]
    fn publish_event(&mut self, event: (Events, &str), key: &[u8]) {
        if self.leads() {
            keyspace::encode(self.events, event, (self.db, key), self.changes);
        } else {
            self.needs_leader |= self.events.is_on() && self.mode != Mode::Copy;
        }
    }

    /// Publishes the events of the command whose changes begin at this byte.
    #[cold]
    pub(super) fn announce(&mut self, command: (&Spec, Args<'_>), first: usize) {
        let (changes, expired) = (&self.changes[first..], std::mem::take(&mut self.expiries));
        let messages = keyspace::of_command(self.events, command, changes, &expired);
        self.changes.extend(messages);
    }
}
