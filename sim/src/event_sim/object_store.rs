//! A simulated S3. A request that fails may have had no effect, or take effect at once or seconds later.

use std::{collections::BTreeMap, rc::Rc};

use archive::{Cause, Error, Store};

use crate::chance::Chance;

/// The longest time after which a failed request still takes effect.
const LATE_MS_MAX: u64 = 3000;

#[derive(Default)]
pub(super) struct ObjectStore {
    objects: BTreeMap<String, Rc<[u8]>>,
    /// The percentage of requests that fail, and the choice of them.
    pub(super) failures: Option<(u64, Chance)>,
    late: Vec<(u64, Change)>,
    now_ms: u64,
}

/// The name of an object, and its new content or `None` for a deletion.
type Change = (String, Option<Rc<[u8]>>);

impl ObjectStore {
    pub(super) fn advance(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let due = Vec::from_iter(self.late.extract_if(.., |(at_ms, _)| *at_ms <= now_ms));
        due.into_iter().for_each(|(_, change)| self.apply(change));
    }

    /// Returns a store with the same objects that never fails.
    pub(super) fn reliable_copy(&self) -> Self {
        Self { objects: self.objects.clone(), ..Self::default() }
    }

    fn admit(&mut self, name: &str) -> Result<(), Error> {
        let Some((percent, chance)) = &mut self.failures else { return Ok(()) };
        if !chance.percent(*percent) {
            return Ok(());
        }
        let cause = chance.pick(&[Cause::Full, Cause::Refused, Cause::Unreachable]);
        Err(Error { cause, subject: name.to_owned(), reason: "a simulated failure".to_owned() })
    }

    fn change(&mut self, change: Change) -> Result<(), Error> {
        let outcome = self.admit(&change.0);
        match (&outcome, &mut self.failures) {
            (Ok(()), _) => self.apply(change),
            (Err(error), Some((_, chance))) if error.cause == Cause::Unreachable => {
                let delay_ms = chance.below(2) * chance.below(LATE_MS_MAX);
                self.late.push((self.now_ms + delay_ms, change));
            }
            (Err(_), _) => {}
        }
        outcome
    }

    fn apply(&mut self, (name, content): Change) {
        let Some(content) = content else { return drop(self.objects.remove(&name)) };
        let is_same = self.objects.get(&name).is_none_or(|old| *old == content);
        assert!(is_same || name.ends_with("/spare"), "the archive's object {name} was changed");
        self.objects.insert(name, content);
    }
}

impl Store for ObjectStore {
    fn list(&mut self, folder: &str) -> Result<Vec<String>, Error> {
        self.admit(folder)?;
        let inside = self
            .objects
            .range(folder.to_owned()..)
            .map_while(|(name, _)| name.strip_prefix(folder));
        let mut names = Vec::from_iter(inside.filter_map(|rest| rest.split_inclusive('/').next()));
        names.dedup();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn get(&mut self, name: &str, _size_max: usize) -> Result<Vec<u8>, Error> {
        self.admit(name)?;
        self.objects
            .get(name)
            .map(|content| content.to_vec())
            .ok_or_else(|| Error::missing(self, name))
    }

    fn has(&mut self, name: &str) -> Result<bool, Error> {
        self.admit(name).map(|()| self.objects.contains_key(name))
    }

    fn put(&mut self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        self.change((name.to_owned(), Some(bytes.into())))
    }

    fn delete(&mut self, name: &str) -> Result<(), Error> {
        self.change((name.to_owned(), None))
    }

    fn address(&self, name: &str) -> String {
        name.to_owned()
    }
}
