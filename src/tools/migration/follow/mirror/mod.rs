//! Keeps up what is not in the stream of commands: users, cluster-wide settings, scripts and versions.
//!
//! Each step compares the two sides and removes the differences, so it can be interrupted and repeated at any point.

pub(crate) mod accounts;
pub(crate) mod addresses;
mod request;
pub(crate) mod scripts;
pub(crate) mod versions;

use client::{LeaderClient, Remote};
use tool::Failure;

use accounts::Accounts;

/// A step of an update. It gets the source and the target.
pub(crate) type Step = fn(&mut Remote, &mut LeaderClient<'_>) -> Result<(), Failure>;

/// What follows besides the keys. The versions of a quorate source always do.
pub(crate) enum Scope {
    /// For a standby, with one more step of its feeder.
    Everything(Step),
    Keys,
    /// For `--copy-users`: the changes of users since this state of the source.
    Users(Accounts),
}

pub(crate) struct Mirror {
    scope: Scope,
    versions: versions::Versions,
}

impl Mirror {
    pub(crate) fn new(scope: Scope) -> Self {
        Self { scope, versions: versions::Versions::default() }
    }

    /// Brings the target up to date. Each of `primaries` must just have shown that it belongs to the followed source,
    /// and has all acknowledged writes.
    pub(crate) fn update(
        &mut self,
        primaries: &mut [Remote],
        target: &mut LeaderClient<'_>,
    ) -> Result<(), Failure> {
        self.versions.raise(primaries, target)?;
        let source = &mut primaries[0];
        match &mut self.scope {
            Scope::Everything(step) => {
                Accounts::of_source(source)?.replace(target)?;
                scripts::copy(source, target)?;
                addresses::update(source, target)?;
                step(source, target)
            }
            Scope::Keys => Ok(()),
            Scope::Users(earlier) => {
                let current = Accounts::of_source(source)?;
                current.repeat_changes(earlier, target)?;
                *earlier = current;
                Ok(())
            }
        }
    }
}
