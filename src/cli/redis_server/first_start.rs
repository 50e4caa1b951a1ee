//! Imports Redis' files into an empty data directory.
//!
//! Append-only files hold commands, so a node must run them. That is a private one in a hidden subfolder, whose keys
//! then become one checkpoint, as in a restore. The checkpoint appears by a rename. After a crash the directory is
//! therefore complete, or else counts as empty, and the import starts over.

use std::{
    fs::{self, File},
    os::fd::AsRawFd as _,
    path::Path,
    thread,
};

use base::{limits::Timing, members::Members};
use client::Targets;
use migration::{Loaded, RedisFiles};
use node::{StrongDatabases, UnixSocketOptions};
use os::{AccessOptions, DataOptions, Directory, Listeners, Reactor, config::Fsync, links_max};
use tool::Failure;
use tracing::{info, info_span, warn};

use super::{storage::has_data, translation::DEFAULT_PORT};

const STAGING: &str = ".import";

/// `is_filled_otherwise` is whether an empty node gets its data from a cluster or an archive.
pub(super) fn import(
    files: &RedisFiles,
    data: &Path,
    is_filled_otherwise: bool,
) -> Result<(), Failure> {
    let staging = data.join(STAGING);
    remove(&staging)?;
    let Some(source) = files.find() else { return Ok(()) };
    let (name, shown) = (source.display(), data.display());
    if has_data(data) {
        let last_run = data.join("identity").metadata().and_then(|it| it.modified()).ok();
        if last_run.is_some() && files.modified() > last_run {
            warn!(
                "{name} has changed, but is read only at a first start; to load it, move {shown} away"
            );
        }
        return Ok(());
    }
    if is_filled_otherwise {
        return Err(Failure::Refused(format!(
            "{name} can't be imported with peers, join, standby-of or restore-if-empty, because the cluster may have \
             newer data. Move it away, or start this node alone and let the others join it"
        )));
    }
    info!("importing {name}");
    let imported = load(files, &source, &staging)
        .and_then(|it| backups::copy_keys(&staging, data).map(|()| it));
    remove(&staging)?;
    let Loaded { keys, commands, warnings } =
        imported.map_err(|failure| failure.and("nothing was imported"))?;
    warnings.iter().for_each(|text| warn!("{text}"));
    info!(keys, commands, "imported {name}, which stays as it is; the data is now in {shown}");
    Ok(())
}

fn remove(staging: &Path) -> Result<(), Failure> {
    if !staging.exists() {
        return Ok(());
    }
    fs::remove_dir_all(staging).map_err(|error| Failure::disk("remove", staging.display(), &error))
}

fn load(files: &RedisFiles, source: &Path, staging: &Path) -> Result<Loaded, Failure> {
    let span = info_span!("import");
    let folder = File::open(Directory::own(staging)?.path())?;
    // The folder's own path may be too long for a socket.
    let path = format!("/proc/self/fd/{}/socket", folder.as_raw_fd());
    let address = Targets::parse(&format!("unix://{path}"))?;
    let reactor =
        span.in_scope(|| private_node(staging, UnixSocketOptions { path: path.into(), mode: 0 }))?;
    let stopper = reactor.stopper();
    let node = thread::Builder::new().spawn(move || span.in_scope(|| reactor.run()))?;
    let loaded = files.load(source, address);
    stopper.stop();
    node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    loaded
}

fn private_node(path: &Path, socket: UnixSocketOptions) -> Result<Reactor, Failure> {
    let mut listeners = Listeners::bind_only(DEFAULT_PORT, &[])?;
    listeners.add_unix(&socket).map_err(Failure::refused)?;
    let data = DataOptions {
        path: path.to_owned(),
        fsync: Fsync::EverySec,
        archive: None,
        archive_reader: None,
        repair: false,
        disaster_start: false,
        strong_databases: StrongDatabases::All,
    };
    let access = AccessOptions { unix_socket: Some(socket), ..AccessOptions::default() };
    let members = Members::single(DEFAULT_PORT);
    Ok(Reactor::new(listeners, members, links_max(1), Timing::DEFAULT, access, &data, &mut |_| {})?)
}
