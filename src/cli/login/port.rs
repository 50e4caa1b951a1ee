//! The node that a subcommand talks to if it is given no address: the one on this machine whose variables or
//! configuration file the subcommand has.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::{Arg, ArgMatches, Command, parser::ValueSource};
use tool::Failure;

use super::defaults::read_variable;
use crate::cli::config_file::{self, variable};

/// The default of an address, in the flags of the subcommands.
const DEFAULT_NODE: &str = "localhost:9000";

/// Returns the port in `QUORATE_PORT`, or else in the file that `config` or `QUORATE_CONFIG` names.
pub(super) fn of_node(config: Option<&Path>) -> Result<Option<u16>, Failure> {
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
    let Some(path) = path.filter(|path| path.is_file()) else { return Ok(None) };
    let Ok(document) = config_file::read(&path) else { return Ok(None) };
    let Some(item) = document.get("port") else { return Ok(None) };
    let number = item.as_integer().map(|number| number.to_string());
    let text = item.as_str().or(number.as_deref()).unwrap_or_default();
    parse(text, &format!("the port in {}", path.display()))
}

/// If a subcommand has fallen back to the default address, and the node has a port of its own, returns `command` with
/// that node as the default.
pub(crate) fn with_own_node(
    command: Command,
    matches: &ArgMatches,
) -> Result<Option<Command>, Failure> {
    let Some((name, matches)) = matches.subcommand() else { return Ok(None) };
    let is_left_out = |flag: &Arg| {
        matches!(flag.get_default_values(), [value] if value == DEFAULT_NODE)
            && matches.value_source(flag.get_id().as_str()) == Some(ValueSource::DefaultValue)
    };
    if !command.find_subcommand(name).is_some_and(|it| it.get_arguments().any(is_left_out)) {
        return Ok(None);
    }
    let config = matches.try_get_one::<PathBuf>("config").ok().flatten();
    let Some(port) = of_node(config.map(PathBuf::as_path))? else { return Ok(None) };
    let replace = |flag: Arg| {
        if is_left_out(&flag) { flag.default_value(format!("localhost:{port}")) } else { flag }
    };
    Ok(Some(command.mut_subcommand(name, |subcommand| subcommand.mut_args(replace))))
}

/// With port 0 the system picks one, which only the node knows.
fn parse(text: &str, origin: &str) -> Result<Option<u16>, Failure> {
    match text.trim().parse() {
        Ok(0) => Ok(None),
        Ok(port) => Ok(Some(port)),
        Err(_) => Err(Failure::Refused(format!("{origin} must be a number up to 65535"))),
    }
}
