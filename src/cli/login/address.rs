//! The node that a subcommand talks to.
//!
//! Every subcommand that logs in takes its address with `--at`. Most also take it as an argument, or with a flag like
//! `--from`, and pass that in here. Without an address, the node is the one on this machine whose variables or
//! configuration file the subcommand has.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::Args;
use client::Targets;
use tool::Failure;

use super::defaults::read_variable;
use crate::cli::{
    arguments::{ADDRESS_TWICE, is_address},
    config_file::{self, variable},
};

pub(super) const DEFAULT_PORT: u16 = 9000;

#[derive(Debug, Args)]
pub(crate) struct AddressFlag {
    /// Talk to this node; a port alone means localhost
    ///
    /// Give HOST, HOST:PORT, PORT, a redis:// or rediss:// URL, or a list of them. All commands that talk to a node
    /// have this flag. It replaces the argument or the other flag with which a command takes that address.
    #[arg(long, value_name = "HOST:PORT,...", help_heading = None, display_order = 0)]
    at: Option<String>,
}

impl AddressFlag {
    /// Returns the address in `--at`, or else `other`, which is the subcommand's other way to give it.
    pub(crate) fn or(&self, other: Option<&String>) -> Result<Option<String>, Failure> {
        if self.at.is_some() && other.is_some() {
            return Err(Failure::refused(ADDRESS_TWICE));
        }
        Ok(self.at.as_ref().or(other).cloned())
    }

    /// Returns either the directory or the address, for a subcommand that reads one or the other. `path` is an
    /// address if it looks like one and does not exist.
    pub(crate) fn or_directory(
        &self,
        from: Option<&String>,
        path: Option<PathBuf>,
    ) -> Result<(Option<PathBuf>, Option<String>), Failure> {
        let is_node = |text: &&str| {
            is_address(text.as_ref()) && !Path::new(text).exists() && Targets::parse(text).is_ok()
        };
        let in_path = path.as_deref().and_then(Path::to_str).filter(is_node).map(str::to_owned);
        match (self.or(from)?, in_path) {
            (Some(_), Some(_)) => Err(Failure::refused(ADDRESS_TWICE)),
            (Some(_), None) if path.is_some() => {
                Err(Failure::refused("a directory cannot be used with --at or --from"))
            }
            (Some(address), None) | (None, Some(address)) => Ok((None, Some(address))),
            (None, None) => Ok((path, None)),
        }
    }
}

/// Returns the port in `QUORATE_PORT`, or else in the file that `config` or `QUORATE_CONFIG` names, or else 9000.
pub(super) fn own_port(config: Option<&Path>) -> Result<u16, Failure> {
    let text = env::var(variable("port")).unwrap_or_default();
    // Kubernetes and Docker set the variable to a tcp:// URL for a service named quorate.
    if !text.trim().is_empty() && !text.trim().starts_with("tcp://") {
        return parse(&text, "the variable QUORATE_PORT");
    }
    let path = match config {
        Some(path) => Some(path.to_owned()),
        None => read_variable("config")?.map(PathBuf::from),
    };
    // The login reports a file that is missing or wrong, and a pipe can be read only once.
    let Some(path) = path.filter(|path| path.is_file()) else { return Ok(DEFAULT_PORT) };
    let Ok(document) = config_file::read(&path) else { return Ok(DEFAULT_PORT) };
    let Some(item) = document.get("port") else { return Ok(DEFAULT_PORT) };
    let number = item.as_integer().map(|number| number.to_string());
    let text = item.as_str().or(number.as_deref()).unwrap_or_default();
    parse(text, &format!("the port in {}", path.display()))
}

/// With port 0 the system picks one, which only the node knows.
fn parse(text: &str, origin: &str) -> Result<u16, Failure> {
    match text.trim().parse() {
        Ok(0) => Ok(DEFAULT_PORT),
        Ok(port) => Ok(port),
        Err(_) => Err(Failure::Refused(format!("{origin} must be a number up to 65535"))),
    }
}
