//! Implements `Storage` for the simulated disk: the requests that a node makes during a turn.

use base::members::Configuration;

use node::{
    Append, CheckpointPart, LogRead,
    turn::{Appended, Storage},
};

use super::{
    Drive,
    requests::{Job, Part},
};
use crate::event_sim::scratch::stop_if_exited;

/// Maximum number of checkpoint parts that may be queued for the disk.
const PARTS_MAX: usize = 4;

impl Storage for Drive {
    fn is_idle(&self) -> bool {
        self.job.is_none() && self.failed.is_none()
    }

    fn append(&mut self, append: Append<'_>) -> Appended {
        stop_if_exited();
        let at_once_us = self.takes_at_once(&append);
        let Append { batch, entries, sync, rotate } = append;
        let entries = std::mem::take(entries);
        self.job = Some(Job { batch, entries, sync, rotate });
        if let Some(now_us) = at_once_us {
            match self.work(now_us) {
                Ok(_) => return Appended::Durable,
                Err(error) => (self.failed, self.excused) = (Some(error), self.may_fail()),
            }
        }
        self.asked.0 = true;
        Appended::UnderWay
    }

    fn has_checkpoint_room(&self) -> bool {
        self.parts.len() < PARTS_MAX
    }

    fn write_checkpoint(&mut self, part: CheckpointPart<'_>) {
        stop_if_exited();
        self.asked.1 |= self.parts.is_empty();
        self.parts.push_back(match part {
            CheckpointPart::Begin { .. } => Part::Begin,
            CheckpointPart::Entries(entries) => Part::Entries(entries.to_vec()),
            CheckpointPart::End => Part::End,
        });
    }

    fn save_milestone(&mut self, milestone: log::Reached) {
        self.asked.1 |= self.parts.is_empty();
        self.parts.push_back(Part::Milestone(milestone));
    }

    fn save_incarnation(&mut self, incarnation: u64) {
        self.asked.1 |= self.parts.is_empty();
        self.parts.push_back(Part::Incarnation(incarnation));
    }

    fn save_unmerged(&mut self, commands: &[u8]) {
        self.unmerged.extend_from_slice(commands);
    }

    fn save_configuration(&mut self, configuration: &Configuration) {
        self.asked.1 |= self.parts.is_empty();
        self.parts.push_back(Part::Configuration(configuration.clone()));
    }

    fn read_log(&mut self, read: LogRead) -> bool {
        self.asked.1 |= self.parts.is_empty();
        self.parts.push_back(Part::ReadLog(read));
        true
    }

    fn set_recovered(&mut self) {
        self.asked.1 |= self.parts.is_empty();
        self.parts.push_back(Part::Recovered);
    }
}
