//! A list of nodes of one cluster, and the choice of a node that can serve requests.
//!
//! The nodes are tried in order. Only the login and INFO are sent to choose one, so no request of the user is ever sent
//! twice.

use std::{fmt, io, ops::Deref};

use base::address::split_list;
use tool::{Failure, output::warn};

use crate::{connection::Connection, options::ConnectOptions, target::Target};

/// A non-empty list of server addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Targets(Vec<Target>);

impl From<Target> for Targets {
    fn from(only: Target) -> Self {
        Self(vec![only])
    }
}

impl Targets {
    /// Parses a comma-separated list of addresses.
    pub fn parse(list: &str) -> Result<Self, Failure> {
        Self::parse_with(&[list], None)
    }

    /// Parses one or more comma-separated lists of addresses. `port` is the value of `--port`, if that is given.
    pub fn parse_with(lists: &[impl AsRef<str>], port: Option<u16>) -> Result<Self, Failure> {
        let items = lists.iter().flat_map(|list| split_list(list.as_ref()));
        let all: Vec<Target> =
            items.map(|item| Target::parse_with(item, port)).collect::<Result<_, _>>()?;
        let databases: Vec<u16> = all.iter().filter_map(|target| target.database).collect();
        if databases.windows(2).any(|pair| pair[0] != pair[1]) {
            return Err(Failure::Refused("the URLs name different databases".to_owned()));
        }
        Ok(Self(all))
    }

    /// Returns the database that the URLs name, if any.
    pub fn database(&self) -> Option<u16> {
        self.iter().find_map(|target| target.database)
    }

    /// Drops the passwords of the URLs, which would override the one in [`ConnectOptions`].
    pub fn clear_credentials(&mut self) {
        self.0.iter_mut().for_each(|target| target.login = None);
    }

    /// Appends the nodes that are not in the list yet.
    pub fn extend(&mut self, nodes: impl IntoIterator<Item = Target>) {
        for node in nodes {
            if !self.iter().any(|known| known.to_string() == node.to_string()) {
                self.0.push(node);
            }
        }
    }

    /// Makes this node the last one to be tried.
    pub fn demote(&mut self, failed: &Target) {
        let failed = failed.to_string();
        self.0.sort_by_key(|target| target.to_string() == failed);
    }

    /// Uses `open` to connect to the first node that can reach a majority, or else to the first node that answers.
    pub fn choose(
        &self,
        options: &ConnectOptions,
        open: impl Fn(&Target, &ConnectOptions) -> io::Result<Connection>,
    ) -> Result<(Target, Connection), Failure> {
        let (mut chosen, mut failures) = (None, Vec::new());
        for (at, target) in self.iter().enumerate() {
            let has_alternative = chosen.is_some() || at + 1 < self.0.len();
            let options =
                options.for_target(target)?.required(options.is_required() && !has_alternative);
            let opened = open(target, &options).and_then(|mut connection| {
                Ok((!has_alternative || can_serve(&mut connection)?, connection))
            });
            match opened {
                Ok((true, connection)) => {
                    chosen = Some((target.clone(), connection));
                    break;
                }
                Ok((false, connection)) => chosen = chosen.or(Some((target.clone(), connection))),
                Err(error) => failures.push(target.unreachable(&error).to_string()),
            }
        }
        let Some(chosen) = chosen else { return Err(Failure::Remote(failures.join("\n"))) };
        failures.iter().for_each(|failure| warn(format_args!("{failure}")));
        Ok(chosen)
    }
}

/// Returns false if the node refuses the login, is loading its data or can't reach a majority. Returns true if the user
/// may not run INFO.
fn can_serve(connection: &mut Connection) -> io::Result<bool> {
    if connection.refusal.is_some() || connection.unavailable.is_some() {
        return Ok(false);
    }
    let info = connection.call(&["INFO"])?;
    let text = info.lossy_text();
    let is_loading = info.error().is_some_and(|error| error.starts_with("LOADING"));
    Ok(!is_loading && !text.lines().any(|line| matches!(line, "majority_reached:0" | "loading:1")))
}

impl Deref for Targets {
    type Target = [Target];

    fn deref(&self) -> &[Target] {
        &self.0
    }
}

/// Omits the passwords.
impl fmt::Display for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Target::to_string).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_passwords_whole_and_has_one_database() {
        let mut targets = Targets::parse("redis://:a,b@db1:1/2, db2,3").expect("valid");
        assert_eq!(targets.to_string(), "db1:1,db2:9000,localhost:3");
        assert_eq!(targets.database(), Some(2));
        let options = ConnectOptions::default().for_targets(&targets).expect("it needs no files");
        assert_eq!(options.auth_request(), Some(vec!["AUTH", "a,b"]));
        targets.demote(&targets.0[0].clone());
        assert_eq!(targets.to_string(), "db2:9000,localhost:3,db1:1");
        let error = Targets::parse("redis://db1/1,redis://db2/2").expect_err("which one?");
        assert_eq!(error.to_string(), "the URLs name different databases");
    }
}
