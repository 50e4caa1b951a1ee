//! `quorate import --follow`: acts as a replica of the source, and writes what it receives to a cluster.
//!
//! ```text
//!   for each primary:   link -> spool -> snapshot, commands -> a writer for each shard -> FOLLOW APPLY
//! ```
//! A source that forbids PSYNC is followed by its [`events`] instead.
//!
//! The program keeps no state of its own: the target stores each stream's position together with the data.
//! `docs/reference/moving.md#following` has the rules.

pub(crate) mod age;
pub(crate) mod checks;
mod commands;
mod copy;
mod deletions;
pub(crate) mod events;
pub(crate) mod files;
pub(crate) mod files_target;
pub(crate) mod halt;
mod indexes;
pub(crate) mod link;
pub(crate) mod loss;
pub(crate) mod mirror;
pub(crate) mod plan;
pub(crate) mod position;
mod reach;
pub(crate) mod report;
mod rewrite;
mod round;
pub(crate) mod selection;
mod session;
mod snapshot;
pub(crate) mod source;
mod spool;
pub(crate) mod status;
mod stream;
mod writer;
pub(crate) mod writes;

use std::{sync::Arc, time::Duration};

use client::{BUSY_TIMEOUT, ConnectOptions, LeaderClient, Nodes, Target, Targets};
use signal_hook::{
    consts::{SIGINT, SIGTERM},
    iterator::Signals,
    low_level::emulate_default_handler,
};
use tool::{Failure, runtime};

pub use report::Observer;
use report::Report;
pub(crate) use selection::Selection;
pub(crate) use session::Mode;
use session::Session;
use source::Source;

const TICK: Duration = Duration::from_millis(100);

pub(crate) struct Follow {
    /// The address that the user gave for the source.
    pub(crate) address: Target,
    pub(crate) source: Source,
    pub(crate) to: Targets,
    /// How to connect to `to`. Its timeout is how long an unreachable source or target is tried again.
    pub(crate) options: ConnectOptions,
    pub(crate) selection: Selection,
    pub(crate) mode: Mode,
    pub(crate) is_json: bool,
}

impl Follow {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Self { address, source, to, options, selection, mode, is_json } = self;
        let report = Report::new(source_name(&address), to.to_string(), is_json);
        let patience = options.timeout().unwrap_or(BUSY_TIMEOUT);
        let nodes = Nodes { addresses: to, options: options.with_timeout(None), patience };
        let is_real = runtime::simulator().is_none();
        let mut signals = is_real.then(|| Signals::new([SIGINT, SIGTERM])).transpose()?;
        let while_closed = selection.while_closed();
        let mut session =
            Session::new(source, LeaderClient::new(&nodes), &selection, &report, mode)
                .with_selection_while_closed(&while_closed);
        report.say("source", format_args!("{}", report.source));
        let mut outcome = Ok(());
        runtime::scope(|scope| {
            scope.spawn(|| outcome = session.run());
            while !scope.join(TICK) {
                signals.iter_mut().flat_map(Signals::pending).for_each(|it| interrupt(&report, it));
                report.tick();
            }
        });
        let (to, source) = (&report.to, &report.source);
        match outcome {
            Ok(()) if mode.replaces_all => report.finish(
                "emptied",
                Some(&format!("{to} refuses writes; to copy and follow, run this command without --replace-all")),
            ),
            Ok(()) => report.finish("ended", Some(&format!("{to} no longer follows {source}"))),
            Err(_) => report.finish("failed", None),
        }
        outcome
    }
}

/// Returns the name under which the target knows the source at `address`.
pub(crate) fn source_name(address: &Target) -> String {
    format!("{}{address}", if address.unix_socket.is_some() { "" } else { "redis://" })
}

/// Follows the source into a standby, until that is promoted or something fails.
pub(crate) fn feed(
    (address, source): (&Target, Source),
    standby: &Nodes,
    selection: &Selection,
    step: mirror::Step,
    observer: Arc<dyn Observer>,
) -> Result<(), Failure> {
    let mut report = Report::new(address.to_string(), "this cluster".to_owned(), false);
    report.observer = Some(observer);
    let mode =
        Mode { replaces_all: false, copies_users: false, is_strict: false, is_standby: true };
    Session::new(source, LeaderClient::new(standby), selection, &report, mode)
        .with_scope(mirror::Scope::Everything(step))
        .run()
}

/// Switches the shards to the new copy that the first one has switched to, if there are any.
pub(crate) fn finish_switch(
    target: &Nodes,
    selection: &Selection,
    shards: &mut [status::ShardStatus],
) -> Result<(), Failure> {
    Ok(copy::finish_interrupted_switch(target, selection, shards)?)
}

/// Ends the process. That needs no care, because the target is consistent after every batch.
fn interrupt(report: &Report, signal: i32) {
    report.warn(format_args!(
        "interrupted; {0} keeps following, and refuses writes. Run the same command to resume, or \
         `quorate promote --detach {0}` to open it",
        report.to
    ));
    // This returns only for an unknown signal.
    let _ = emulate_default_handler(signal);
}
