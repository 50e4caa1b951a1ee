//! The options of FAILOVER and CLUSTER FAILOVER, which transfer leadership to another member.
//!
//! FORCE and TAKEOVER make Redis promote a replica that may lack writes. Here they are validated but have no effect: a
//! member becomes leader only with a complete log and the votes of a majority.

use super::{
    error::CommandError::{self, Fixed},
    op::errors::NOT_AN_INTEGER,
};
use base::{
    proto::{Args, integer},
    time::Millis,
};

const NO_TIME: &str = "ERR FAILOVER timeout must be greater than 0";
const FORCE_ALONE: &str =
    "ERR FAILOVER with force option requires both a timeout and target HOST and IP.";

/// What FAILOVER asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover<'a> {
    Abort,
    Begin {
        /// Host and port of the member that should lead.
        to: Option<(&'a [u8], i64)>,
        timeout: Option<Millis>,
    },
}

impl<'a> Failover<'a> {
    pub(super) fn parse(args: Args<'a>) -> Result<Self, CommandError<'a>> {
        if args.len() == 2 && args.get(1).is_some_and(|it| it.eq_ignore_ascii_case(b"abort")) {
            return Ok(Self::Abort);
        }
        let number = |word| integer(word).ok_or(Fixed(NOT_AN_INTEGER));
        let (mut to, mut timeout, mut is_forced, mut at) = (None, None, false, 1);
        while let Some(option) = args.get(at) {
            at += match (&option.to_ascii_lowercase()[..], args.get(at + 1), args.get(at + 2)) {
                (b"force", ..) if !is_forced => {
                    is_forced = true;
                    1
                }
                (b"timeout", Some(ms), _) if timeout.is_none() => {
                    let ms = u64::try_from(number(ms)?).ok().filter(|ms| *ms > 0);
                    timeout = Some(Millis(ms.ok_or(Fixed(NO_TIME))?));
                    2
                }
                (b"to", Some(host), Some(port)) if to.is_none() => {
                    to = Some((host, number(port)?));
                    3
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        if is_forced && (to.is_none() || timeout.is_none()) {
            return Err(Fixed(FORCE_ALONE));
        }
        Ok(Self::Begin { to, timeout })
    }
}

/// Validates the arguments after CLUSTER FAILOVER.
pub(super) fn check_cluster_options(options: Args<'_>) -> Result<(), CommandError<'static>> {
    let is_known =
        |it: &[u8]| it.eq_ignore_ascii_case(b"force") || it.eq_ignore_ascii_case(b"takeover");
    (options.len() <= 1 && options.iter().all(is_known)).then_some(()).ok_or(CommandError::Syntax)
}
