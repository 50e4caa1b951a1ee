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
    let mut shards = Vec::new();
    if !source.is_quorate() {
        let reply =
            Remote::connect_any(&to, &login, BUSY_TIMEOUT)?.request(&["FOLLOW", "STATUS"])?;
        shards = status::parse(&reply).unwrap_or_default();
    }
    let Some(selection) = &claim::selection(&shards) else {
        // Only a fence shows that an open target has all writes, and a source without CONFIG has none.
        let is_open = !shards.is_empty() && shards.iter().all(|shard| shard.source.is_none());
        let open = Failure::Remote(format!(
            "{to} takes writes, and does not follow {address}. If a cut-over has opened it, nothing is left to do; \
             otherwise start `quorate import --follow` first"
        ));
        let cut_over = CutOver::new(source, to, login, options);
        return cut_over
            .map_err(|failure| if is_open { open } else { failure })?
            .run(is_json, is_strict);
    };
    let report = &Report::new(source_name(address), to.to_string(), true);
    let patience = login.timeout().unwrap_or(BUSY_TIMEOUT);
    let nodes = Nodes { addresses: to, options: login.with_timeout(None), patience };
    let target = LeaderClient::new(&nodes);
    CutOverByEvents { source, target, selection, options, report, patience }.run(is_json, is_strict)
}
