//! Explains a word that was taken for a host name, but was meant as something else, as in `quorate members stpo`.
//!
//! Any word may be the name of a real host. So the subcommand runs first, and only its failure is replaced.

use std::{ffi::OsString, net::ToSocketAddrs as _, sync::mpsc, thread, time::Duration};

use clap::Command;
use tool::Failure;

/// How long the name server may delay the report of a failure.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of typing errors in a word for which a subcommand is suggested.
const DISTANCE_MAX: usize = 2;

/// Returns a better failure if `tool` has failed because of such a word. `arguments` begins with the tool's name.
pub(super) fn explain(
    failure: &Failure,
    tool: &Command,
    arguments: &[OsString],
    is_unknown_host: fn(&str) -> bool,
) -> Option<Failure> {
    let matches = tool.clone().ignore_errors(true).try_get_matches_from(arguments).ok()?;
    let words = Vec::from_iter(matches.try_get_many::<String>("nodes").ok()??);
    let [word] = words[..] else { return None };
    if matches.subcommand().is_some() || !word.chars().all(|c| c.is_ascii_alphabetic() || c == '-')
    {
        return None;
    }
    let (name, has_run) = (tool.get_name(), matches!(failure, Failure::Remote(_)));
    if !tool.has_subcommands() {
        let text = format!("no host named {word:?} was found; see quorate {name} --help");
        return (has_run && is_unknown_host(word)).then_some(Failure::Remote(text));
    }
    let actions = Vec::from_iter(tool.get_subcommands().map(Command::get_name));
    let similar = similar_subcommand(tool, word);
    let has_no_use_as_host = matches!(failure, Failure::Usage(_)) || matches.contains_id("at");
    let problem = if similar.is_some() && has_no_use_as_host {
        format!("{word:?} is not an action of {name}")
    } else if is_unknown_host(word) {
        format!("{word:?} is neither an action of {name} nor a known host")
    } else {
        return None;
    };
    let list = format!("{problem}; the actions are {}", actions.join(", "));
    Some(match similar {
        Some(action) => Failure::Refused(format!("{problem}; did you mean {action}?")),
        // The name server may be down, so the exit code stays that of a node that does not answer.
        None if has_run => Failure::Remote(list),
        None => Failure::Refused(list),
    })
}

/// Returns a better failure if the first argument was taken for a node's port, but resembles a subcommand.
pub(super) fn explain_first(command: &Command, first: &OsString) -> Option<Failure> {
    let word = first.to_str().filter(|word| word.starts_with(|c: char| c.is_ascii_alphabetic()))?;
    let similar = similar_subcommand(command, word)?;
    let text = format!("{word:?} is neither a command nor a port; did you mean {similar}?");
    Some(Failure::Refused(text))
}

fn similar_subcommand<'a>(command: &'a Command, word: &str) -> Option<&'a str> {
    let distance = |name: &&str| strsim::osa_distance(name, &word.to_lowercase());
    let nearest = command.get_subcommands().map(Command::get_name).min_by_key(distance);
    nearest.filter(|name| distance(name) <= DISTANCE_MAX.min(word.len() / 2))
}

/// Whether the resolver answers in time that it finds no such host.
pub(super) fn is_unknown_host(name: &str) -> bool {
    let (address, (sender, answer)) = ((name.to_owned(), 0), mpsc::channel());
    thread::spawn(move || sender.send(address.to_socket_addrs().is_err()));
    answer.recv_timeout(LOOKUP_TIMEOUT).unwrap_or(false)
}
