//! `quorate promote`: opens a standby.
//!
//! If the source answers, this is a [cut-over](crate::cut_over) in which the source becomes a standby just before the
//! other cluster opens. Opening is thus the last change, and a run that finds the cluster open has nothing to finish.

use std::time::Duration;

use base::probe::{Mutant, planted};
use client::{ConnectOptions, LeaderClient, Nodes, Remote, Retry, Target, Targets};
use data::acl::DEFAULT_USER;
use serde_json::json;
use tool::{
    Failure,
    output::{duration, escape_controls, keys, print, warn},
    runtime,
};

use super::{
    POLL_INTERVAL, PROBE_TIMEOUT, age, await_feeder, begin_epoch, feeder::everything, find_node,
    has_settled, not_fed, open_source, problem, with_members,
};
use crate::{
    cut_over::{CutOver, CutOverOptions},
    follow::{
        self,
        mirror::{accounts::Accounts, addresses, scripts, versions::Versions},
        position::{Point, Position},
        status::{self, ShardStatus},
    },
};

/// The options of `quorate promote`. Each field has the meaning of the flag or argument of that name.
pub struct Promote {
    pub nodes: Targets,
    pub force: bool,
    pub max_pause: Duration,
    pub json: bool,
    pub login: ConnectOptions,
    pub source_login: ConnectOptions,
}

enum Outcome {
    /// The copy had this age, if that was known.
    Forced(Option<Duration>),
    /// Neither side took writes for this long, unless an earlier run had begun to open the standby.
    Switched(Option<Duration>),
    WasOpen,
}

impl Promote {
    pub fn run(&self) -> Result<(), Failure> {
        let nodes = &self.nodes;
        let own = with_members(nodes, &self.login.for_targets(nodes)?)?;
        let standby = &mut LeaderClient::new(&own);
        let shards = status::fetch(standby)?;
        let Some(source) = self.source_of(&shards)? else {
            self.check_former_source(&shards[0])?;
            self.report(&Outcome::WasOpen, None);
            return Ok(());
        };
        let failure = match self.switch(standby, &shards, &source) {
            Ok((paused, old)) => {
                self.report(&Outcome::Switched(paused), Some(&old.addresses[0]));
                let has_begun =
                    |it: &ShardStatus| !it.positions.is_empty() || !it.staged.is_empty();
                return await_feeder(&mut LeaderClient::new(&old), has_begun).map_err(|failure| {
                    Failure::Remote(format!("{nodes} is open with all writes, but {failure}"))
                });
            }
            Err(failure) => failure,
        };
        if !self.force {
            return Err(Failure::Remote(format!("{failure}\n{}", self.advice(standby, &source))));
        }
        warn(format_args!("{}", failure.to_string().lines().next().unwrap_or_default()));
        let age = self.open_alone(standby)?;
        self.report(&Outcome::Forced(age), Some(&source[0]));
        Ok(())
    }

    /// Fails if the source of a promoted cluster takes writes too. Either of the two may then be the outdated one.
    fn check_former_source(&self, shard: &ShardStatus) -> Result<(), Failure> {
        let Some(Ok(former)) = shard.former_source.as_deref().map(Targets::parse) else {
            return Ok(());
        };
        let Ok((node, shards)) = find_node(&former, &self.source_login) else { return Ok(()) };
        if shards.iter().all(|shard| shard.source.is_some()) {
            return Ok(());
        }
        let text = format!(
            "{} is no standby, and both it and {} take writes. Run `quorate demote` on the one that is outdated",
            self.nodes, node.address
        );
        if !self.force {
            return Err(Failure::Refused(text));
        }
        warn(format_args!("{text}"));
        Ok(())
    }

    /// Describes the copy after a failure, and what `--force` would do.
    fn advice(&self, standby: &mut LeaderClient<'_>, source: &Targets) -> String {
        let problem = problem(standby).map(|text| format!(" Its leader reports: {text}."));
        let open = |node| Remote::open_unchecked(node, &self.source_login, PROBE_TIMEOUT).ok();
        let next = match source.iter().find_map(open) {
            Some(node) if node.connection.refusal.is_some() => {
                "The source is running; give its login with --source-password-file or --source-config"
            }
            Some(_) => {
                "The source answers, so try again. Add --force only if it has lost its data or its majority"
            }
            None => "If the source is lost, add --force to give up its later writes",
        };
        format!(
            "The copy is {}.{} {next}",
            describe(age(standby).ok().flatten()),
            problem.unwrap_or_default()
        )
    }

    /// Returns the addresses of the source, or `None` if the standby has been opened.
    fn source_of(&self, shards: &[ShardStatus]) -> Result<Option<Targets>, Failure> {
        let nodes = &self.nodes;
        if let Some(source) = shards.iter().find_map(ShardStatus::standby_source) {
            return Targets::parse(source).map(Some);
        }
        match shards.iter().find_map(|shard| shard.source.as_ref()) {
            Some(source) => Err(Failure::Refused(format!(
                "{nodes} follows {} but is no standby. Finish with `quorate import --cut-over`, or repeat the \
                 promotion that was interrupted. If the other side is lost, FOLLOW STOP opens this one",
                escape_controls(source)
            ))),
            None if shards[0].epoch > 0 => Ok(None),
            None => Err(Failure::Refused(format!("{nodes} is no standby, and has never been one"))),
        }
    }

    /// Swaps the roles of the clusters. Returns the pause, and the nodes of the former source.
    fn switch(
        &self,
        standby: &mut LeaderClient<'_>,
        shards: &[ShardStatus],
        source: &Targets,
    ) -> Result<(Option<Duration>, Nodes), Failure> {
        let options = self.source_login.for_targets(source)?;
        let (mut node, at_source) = find_node(source, &options)?;
        let old = with_members(&node.address.clone().into(), &options)?;
        let (own, name) = (standby.nodes, self.description(standby.nodes)?);
        self.check_successor(&name, &node.address, &at_source)?;
        let is_closed = shards.iter().all(|shard| shard.source.is_some());
        if is_closed {
            await_feeder(standby, has_settled)?;
        }
        let limits = CutOverOptions { max_pause: self.max_pause, stop_all_databases: false };
        let mut source = open_source(&node.address, &options)?;
        source.choose_stream(&[])?;
        if !source.uses_log() {
            return Err(Failure::Refused(format!(
                "{} can become a standby only once all its nodes are upgraded; until then, use \
                 `quorate import --cut-over`",
                node.address
            )));
        }
        let mut cut_over =
            CutOver::new(source, own.addresses.clone(), own.options.clone(), &limits)?;
        if is_closed {
            cut_over.await_small_lag()?;
            Versions::default().raise(&mut cut_over.connect_to_primaries()?, standby)?;
            scripts::copy(&mut node, standby)?;
            await_accounts(&mut node, standby)?;
            self.warn_of_what_stays(&mut node, &old, standby)?;
        }
        let paused = cut_over.switch(&mut |primary| {
            begin_epoch(&mut LeaderClient::new(&old), &at_source, &name)?;
            // As a standby, the source refuses further changes of users. This member must have the earlier ones.
            Point::end_of_log(primary, "")?;
            await_accounts(primary, standby)
        })?;
        Ok((paused, old))
    }

    /// Returns the description under which the source is to find this cluster.
    fn description(&self, own: &Nodes) -> Result<String, Failure> {
        let mut all = addresses::members(&mut find_node(&own.addresses, &own.options)?.0)?;
        let given = Vec::from_iter(self.nodes.iter().filter(|it| !addresses::is_local(it)));
        all.retain(|member| given.is_empty() || !addresses::is_local(member));
        Ok(addresses::describe(given.into_iter().chain(&all)))
    }

    /// Fails if the source has become the standby of a cluster that does not fit the description `own`.
    fn check_successor(
        &self,
        own: &str,
        source: &Target,
        shards: &[ShardStatus],
    ) -> Result<(), Failure> {
        let is_own = |address: &str| own.split([',', '/']).any(|it| it == address);
        match shards.iter().find_map(ShardStatus::standby_source) {
            Some(other) if !other.split(',').any(is_own) => Err(Failure::Refused(format!(
                "{source} has become a standby of {}; use `quorate demote` to make {} follow that cluster",
                escape_controls(other),
                self.nodes
            ))),
            _ => Ok(()),
        }
    }

    fn warn_of_what_stays(
        &self,
        node: &mut Remote,
        source: &Nodes,
        standby: &mut LeaderClient<'_>,
    ) -> Result<(), Failure> {
        let (accounts, own) = (Accounts::of_source(node)?, Accounts::of_target(standby)?);
        if accounts.differing_users(&own).contains(DEFAULT_USER) {
            warn(format_args!("the user default has another password-file at {}", self.nodes));
        }
        if node.call(&["INFO", "strong"])?.info_field("strong_databases") != Some("all") {
            let mut source = LeaderClient::new(source);
            let count = source.count_keys(1)? + source.count_keys(2)?;
            if count > 0 {
                let (count, source) = (keys(count), &node.address);
                warn(format_args!("the weaker databases 1 and 2 stay at {source}, with {count}"));
            }
        }
        Ok(())
    }

    /// Opens the standby with the copy that it has. Returns the age of that.
    fn open_alone(&self, standby: &mut LeaderClient<'_>) -> Result<Option<Duration>, Failure> {
        let mut shards = status::fetch(standby)?;
        follow::finish_switch(standby.nodes, &everything(), &mut shards)?;
        let epoch = shards[0].epoch.to_string();
        shards.retain(|shard| shard.source.is_some());
        // A demoted cluster has its own keys until its first copy is complete.
        let has_own_keys = shards.iter().all(|it| it.positions.is_empty() && it.epoch > 1);
        if !has_own_keys && !shards.iter().all(ShardStatus::has_complete_copy) {
            return Err(Failure::Remote(format!(
                "{} has no complete copy, and stays closed. FOLLOW STOP opens it with the keys that it has",
                self.nodes
            )));
        }
        // The condition fails if the feeder has meanwhile begun to overwrite the copy.
        let mut request = ["FOLLOW", "STOP", "IFEPOCH", &epoch].map(str::to_owned).to_vec();
        for (stream, position) in shards.iter().take(1).flat_map(|shard| &shard.positions) {
            let point =
                Position::parse(position).map(|at| Point { id: at.id, offset: 0, stamp: None });
            request.extend(point.iter().flat_map(|point| point.condition(stream)));
        }
        let (asked, age) = (runtime::now(), age(standby)?);
        standby.call(&Vec::from_iter(request.iter().map(String::as_str)))?;
        if has_own_keys {
            warn(format_args!(
                "{} never got a copy, and has the keys from before it was demoted",
                self.nodes
            ));
        } else if age.is_none() {
            warn(format_args!("{} may lack the users of its source", self.nodes));
        }
        Ok(age.map(|age| age + runtime::since(asked)))
    }

    fn report(&self, outcome: &Outcome, source: Option<&Target>) {
        let (nodes, source) = (self.nodes.to_string(), source.map(Target::to_string));
        let ms = |time: &Option<Duration>| time.map(|time| time.as_millis() as u64);
        if self.json {
            let (outcome, paused_ms, age_ms) = match outcome {
                Outcome::Forced(age) => ("forced", None, ms(age)),
                Outcome::Switched(paused) => ("switched", ms(paused), None),
                Outcome::WasOpen => ("was_open", None, None),
            };
            let report = json!({
                "promoted": nodes, "source": source, "outcome": outcome, "paused_ms": paused_ms, "age_ms": age_ms,
            });
            return print(format_args!("{report}\n"));
        }
        let source = source.unwrap_or_default();
        let rest = match outcome {
            Outcome::Forced(age) => format!(
                "its copy was {}\nKeep clients away from {source}, which takes writes if it returns. Then run:\n  \
                 quorate demote {source} --standby-of {nodes}",
                describe(*age)
            ),
            Outcome::Switched(paused) => {
                let pause = ms(paused).map(|ms| format!(", and they paused for {ms} ms"));
                format!(
                    "none was lost{}\ndemoted     {source} is its standby",
                    pause.unwrap_or_default()
                )
            }
            Outcome::WasOpen => "it had been promoted before, so nothing was copied".to_owned(),
        };
        print(format_args!("promoted    {nodes} takes writes; {rest}\n"));
    }
}

/// Waits until the feeder has brought over the users and settings. If this program wrote them itself, the feeder could
/// replace them with older ones.
fn await_accounts(source: &mut Remote, standby: &mut LeaderClient<'_>) -> Result<(), Failure> {
    let mut retry = Retry::within(standby.nodes.patience, POLL_INTERVAL);
    while !Accounts::of_source(source)?.are_at(&Accounts::of_target(standby)?)
        && !planted(Mutant::PromotesWithOldUsers)
    {
        if !retry.pause() {
            return Err(not_fed(standby));
        }
    }
    Ok(())
}

fn describe(age: Option<Duration>) -> String {
    age.map_or_else(|| "of unknown age".to_owned(), |age| format!("at most {} old", duration(age)))
}
