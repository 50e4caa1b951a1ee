//! Turns a plan into the entries of a backup, in which each key occurs once. The keys pass through temporary files.

use std::env;

use tool::{Failure, files::OutputFile, output::now_ms};

use super::{Plan, cluster::Sink, plan::Recovered};
use crate::backup::{
    BackupFile, MEMORY_MAX, Replayer,
    accounts::Accounts,
    directory::Item,
    file::Push,
    replayed::write_replayed,
    shares::{self, Share},
};

struct Keys<'a> {
    replayer: Replayer<'a>,
    output: &'a OutputFile,
}

impl Sink for Keys<'_> {
    fn take(&mut self, item: Item<'_>) -> Result<(), Failure> {
        let taken = match item {
            Item::Change(change) => self.replayer.change(change),
            Item::Entry(entry) => self.replayer.take(entry),
        };
        taken.map_err(|error| self.output.failure(&error))
    }
}

impl Plan<'_> {
    /// Writes a backup into a temporary file in `$TMPDIR`.
    pub(crate) fn write_backup(&mut self) -> Result<BackupFile, Failure> {
        let output = OutputFile::temporary(&env::temp_dir())?;
        BackupFile::temporary(&output, self.archive.name.clone(), |push| {
            let (accounts, _) = self.write_keys(&output, push)?;
            accounts
                .iter()
                .flat_map(|all| all.entries(now_ms()))
                .try_for_each(push)
                .map_err(|e| output.failure(&e))
        })
    }

    /// Passes the keys to `push`. Returns the users, and whether the numbers 1 and 2 were open.
    pub(super) fn write_keys(
        &mut self,
        output: &OutputFile,
        push: &mut Push<'_>,
    ) -> Result<(Option<Accounts>, bool), Failure> {
        let new_sink =
            &mut || Ok(Keys { replayer: Replayer::new(&output.folder, MEMORY_MAX), output });
        let (name, slots) = (&self.archive.name, self.parts[0].cluster.copies[0].home.slots);
        if !self.is_merged() {
            let Recovered { sink, strong, accounts } = self.replay(0, new_sink)?;
            write_replayed(name, sink.replayer, (&strong, slots, false), output, push)?;
            return Ok((accounts, strong.all_are_strong()));
        }
        self.divide()?;
        let (mut all, mut users) = (Vec::new(), None);
        for at in 0..self.parts.len() {
            let Recovered { sink, strong, accounts } = self.replay(at, new_sink)?;
            let state = strong.sharded().cloned().expect("the replay has checked that");
            all.push(Share::new(name, sink.replayer, &strong, state, output)?);
            users = users.or(accounts);
        }
        // Slots may have moved since the plan was made, if the cluster still runs.
        let mut all = Vec::from_iter(all.into_iter().zip(self.divide()?));
        all.retain(|(share, _)| !share.state.is_unused());
        shares::combine(&all, push).map_err(|error| output.failure(&error))?;
        Ok((users, shares::are_all_strong(&all)))
    }
}
