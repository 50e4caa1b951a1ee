//! Adds Redis' defaults for all that no directive, variable or `--config` file has set.

use std::ffi::OsString;

use log::Home;
use node::Refusals;
use os::Directory;
use tool::Failure;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    record::Record,
    storage::{self, Storage, has_data},
    translation::{DEFAULT_BIND, DEFAULT_PORT, Translation, hosts},
};
use crate::cli::settings::{LoadedSettings, flags::RedisAccess};

/// The settings with which a node has data that others may depend on, whatever `save` says.
const PERSISTENT: [&str; 6] =
    ["archive", "join", "peers", "secret-file", "standby-of", "trust-network"];
/// The settings with which a node may accept other nodes from the network.
const OPEN_TO_NODES: [&str; 3] = ["secret-file", "tls-cert", "trust-network"];

/// Returns the node's arguments, the settings that they lead to, and its data directory if it keeps anything.
pub(super) fn complete(
    plan: &mut Translation,
) -> Result<(Vec<OsString>, LoadedSettings, Option<Storage>), Failure> {
    let given = LoadedSettings::with_port(&arguments(plan), Some(&DEFAULT_PORT.to_string()))?;
    if plan.password.is_some() && given.is_set("password-file") {
        return Err(Failure::refused("requirepass and password-file are both set; remove one"));
    }
    let (port, mut storage) = (given.flags.node.port, storage(plan, &given)?);
    let [unused, _] = storage::paths(&plan.files, port);
    let (data, keeps_nothing) =
        (storage.as_ref().map_or(unused, |it| it.path.clone()), storage.is_none());
    let home = Directory::open_read_only(&data)
        .ok()
        .and_then(|mut it| Home::read(&mut it).or_else(|| log::home_of_files(&mut it)));
    let is_alone =
        !given.is_set("peers") && !given.is_set("join") && home.is_none_or(|it| it.others() == 0);
    let has_login = plan.password.is_some() || given.is_set("password-file");
    let has_users = plan.users.is_some() || given.is_set("acl-file");
    // In a cluster, trust-network also lets anybody pose as a member, which would bypass the users.
    let trusts_network = !plan.is_protected && !has_login && (is_alone || !has_users);
    let accepts_nodes = OPEN_TO_NODES.iter().any(|name| given.is_set(name));
    let is_open = is_alone || trusts_network || accepts_nodes;
    let listen = listen_addresses(plan, &given, is_open, is_alone)?;
    for (applies, name, value) in [
        (true, "data", &*data.to_string_lossy()),
        (!listen.is_empty(), "listen", &listen.join(",")),
        (keeps_nothing, "fsync", "everysec"),
        (keeps_nothing, "keep-history", "0"),
        (plan.daemonizes, "log-file", "/dev/null"),
    ] {
        if applies && !given.is_set(name) {
            plan.settings.insert(name.to_owned(), Some(value.to_owned()));
        }
    }
    if trusts_network {
        plan.settings.insert("trust-network".to_owned(), None);
    }
    plan.port = Some(port);
    plan.is_single = is_alone && !given.is_set("standby-of");
    let enforces_login = plan.is_single && !given.is_set("password-file");
    let may_get_members = given.is_set("secret-file") || given.is_set("trust-network");
    let keeps_users = storage.as_mut().map(|it| read_record(it, plan)).transpose()?;
    let arguments = arguments(plan);
    let mut loaded = LoadedSettings::load(&arguments)?;
    loaded.flags.network.user_lines = plan.users.take();
    loaded.flags.network.redis = RedisAccess {
        password: plan.password.clone(),
        skips_localhost: is_alone && !given.is_set("listen") && port != 0,
        refuses_plain_nodes: is_alone && !given.is_set("trust-network"),
        ignores_certificate_names: plan.ignores_certificate_names,
        enforces_login,
        replaces_users: enforces_login && !may_get_members && keeps_users == Some(false),
        refusals: Refusals { bind: true, persistence: keeps_nothing },
    };
    Ok((arguments, loaded, storage))
}

fn listen_addresses(
    plan: &Translation,
    given: &LoadedSettings,
    is_open: bool,
    is_alone: bool,
) -> Result<Vec<String>, Failure> {
    let default = || hosts(if is_open { DEFAULT_BIND } else { "localhost" });
    let mut listen = plan.bind.clone().unwrap_or_else(default);
    if listen.is_empty() && !is_alone {
        return Err(Failure::refused(
            "a member of a cluster needs a TCP port; change port 0 or bind",
        ));
    }
    if let Some(second) = plan.second_port {
        if given.is_set("listen") {
            return Err(Failure::refused(
                "with both port and tls-port, use bind in place of listen",
            ));
        }
        listen.extend(listen.clone().iter().map(|host| format!("{host}:{second}")));
    }
    Ok(listen)
}

/// Returns `None` if the server keeps nothing.
fn storage(plan: &mut Translation, given: &LoadedSettings) -> Result<Option<Storage>, Failure> {
    let (port, files) = (given.flags.node.port, &plan.files);
    if given.is_set("data") {
        let mut storage = Storage::at(given.flags.node.directory(port), port)?;
        storage.is_in_dir = false;
        return Ok(Some(storage));
    }
    if !plan.persists && !PERSISTENT.iter().any(|name| given.is_set(name)) {
        if !Storage::exists(files, port) {
            return Ok(None);
        }
        plan.warnings.push("dir has data, so writes are kept although save is off".to_owned());
    }
    Storage::in_dir(files, port, &mut plan.warnings).map(Some)
}

/// Reads the record of the data directory. Returns whether the users stay that an earlier release has stored: an
/// upgrade must not remove a password.
fn read_record(storage: &mut Storage, plan: &Translation) -> Result<bool, Failure> {
    let record = storage.record.insert(Record::read(&storage.path)?);
    let users = plan.users.as_ref().map_or(0, |users| users.digest()).to_le_bytes();
    let password = plan.password.as_ref().map(|it| it.as_bytes()).unwrap_or_default();
    let declared = Some(xxh3_64(&[&users, password].concat()));
    let is_upgraded = record.path().is_none() && has_data(&storage.path);
    let may_have_kept = record.damaged.is_some_and(|it| it.may_have_kept_users);
    let keeps_users = is_upgraded || may_have_kept || record.contents.keeps_users_with == declared;
    record.contents.keeps_users_with = declared.filter(|_| keeps_users);
    Ok(keeps_users)
}

fn arguments(plan: &Translation) -> Vec<OsString> {
    let flags = plan.settings.iter().map(|(name, value)| match value {
        Some(value) => format!("--{name}={value}"),
        None => format!("--{name}"),
    });
    plan.port.iter().map(u16::to_string).chain(flags).map(OsString::from).collect()
}
