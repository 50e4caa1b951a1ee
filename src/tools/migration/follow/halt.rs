//! Why the streams stop, which decides what happens next.

use base::probe::{Mutant, planted};
use tool::Failure;

/// Returns the choices of a standby whose source has lost data. Neither leaves both open.
pub(super) fn advice_for_standby() -> String {
    let flag = if planted(Mutant::AdvisesDetach) { "--detach" } else { "--force" };
    format!(
        "run `quorate promote {flag}` to keep the copy, take writes and fence the source. The copy lacks the writes \
         that the source has taken since. Or run `quorate demote`, which discards the copy for the source's data"
    )
}

#[derive(Debug)]
pub(crate) enum Halt {
    /// The source did something that can't be applied exactly, but a new snapshot will contain its effect.
    CopyAnew(String),
    /// The run is done: somebody has cut over, or `--replace-all` has emptied the target.
    Ended,
    /// Trying again would not help.
    Failed(Failure),
    /// The target has reached its memory limit.
    Full(String),
    /// The source can't be reached now, or has another primary.
    Lost(String),
    /// The source does not let this tool replicate it.
    NoReplication(String),
    /// The target has a position that this run did not write.
    Overtaken,
    /// The source is a cluster whose slots are moving, which may take any time.
    Unstable(String),
}

impl Halt {
    pub(crate) const fn failed(text: String) -> Self {
        Self::Failed(Failure::Remote(text))
    }

    /// Refuses a source whose data does not continue the target's copy.
    pub(super) fn needs_consent(why: &str) -> Self {
        Self::refused(format!(
            "{why}. The source may have lost its data, and a new copy would delete that here too. At a standby, \
             {}. At the target of an import, `quorate promote --detach` keeps the copy and takes writes",
            advice_for_standby()
        ))
    }

    /// Makes a failure to read a server a reason to try again.
    pub(crate) fn lost(failure: Failure) -> Self {
        match failure {
            Failure::Remote(why) | Failure::Refused(why) => Self::Lost(why),
            failure => failure.into(),
        }
    }

    pub(crate) const fn refused(text: String) -> Self {
        Self::Failed(Failure::Refused(text))
    }
}

impl From<Failure> for Halt {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Halt> for Failure {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::CopyAnew(why)
            | Halt::Full(why)
            | Halt::Lost(why)
            | Halt::NoReplication(why)
            | Halt::Unstable(why) => Self::Remote(why),
            Halt::Ended => Self::Remote("the target has stopped following".to_owned()),
            Halt::Failed(failure) => failure,
            Halt::Overtaken => Self::Remote("another import writes to the target".to_owned()),
        }
    }
}
