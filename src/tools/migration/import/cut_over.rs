//! Starts the kind of cut-over that fits how the target follows its source.

use client::{BUSY_TIMEOUT, ConnectOptions, LeaderClient, Nodes, Remote, Target, Targets};
use tool::Failure;

use crate::{
    cut_over::{CutOver, by_events::CutOverByEvents, options::CutOverOptions},
    follow::{events::claim, report::Report, source::Source, source_name, status},
};

pub(super) fn run(
    (address, source): (&Target, Source),
    (to, login): (Targets, ConnectOptions),
    options: &CutOverOptions,
    is_json: bool,
    is_strict: bool,
) -> Result<(), Failure> {
    let mut selection = None;
    if !source.is_quorate() {
        let reply =
            Remote::connect_any(&to, &login, BUSY_TIMEOUT)?.request(&["FOLLOW", "STATUS"])?;
        selection = status::parse(&reply).and_then(|shards| claim::selection(&shards));
    }
    let Some(selection) = &selection else {
        return CutOver::new(source, to, login, options)?.run(is_json, is_strict);
    };
    let report = &Report::new(source_name(address), to.to_string(), true);
    let patience = login.timeout().unwrap_or(BUSY_TIMEOUT);
    let nodes = Nodes { addresses: to, options: login.with_timeout(None), patience };
    let target = LeaderClient::new(&nodes);
    CutOverByEvents { source, target, selection, options, report, patience }.run(is_json, is_strict)
}
