//! `quorate promote`: opens a standby.
//!
//! If the source answers, this is a [cut-over](crate::cut_over) in which the source becomes a standby just before the
//! other cluster opens. Opening is thus the last change, and a run that finds the cluster open has nothing to finish.

use std::time::{Duration, Instant};

use base::probe::{Mutant, planted};
use client::{ConnectOptions, LeaderClient, Nodes, Remote, Retry, Target, Targets};
use data::{
    acl::DEFAULT_USER,
    store::strong::{Following, Role},
};
use serde_json::json;
use tool::{
    Failure,
    output::{duration, escape_controls, keys, print, warn},
    runtime,
};

use super::{
    POLL_INTERVAL, age, await_feeder, everything, find_node, former_source,
    group::{self, Contact},
    has_settled,
    login_check::{self, Logs},
    next_epoch, not_fed, open_source, own_addresses, problem,
    rivals::Rivals,
    with_members,
};
use crate::{
    cut_over::{CutOver, options::CutOverOptions},
    follow::{
        self,
        events::claim,
        mirror::{accounts::Accounts, addresses, scripts, versions::Versions},
        position::{Point, Position},
        status::{self, IS_STANDBY, ShardStatus},
    },
};

/// The options of `quorate promote`. Each field has the meaning of the flag or argument of that name.
pub struct Promote {
    pub nodes: Targets,
    pub force: bool,
    pub detach: bool,
    pub skip_levels: bool,
    pub max_pause: Duration,
    pub json: bool,
    pub login: ConnectOptions,
    pub source_login: ConnectOptions,
}

/// A standby whose source serves renews the age of its copy within this time.
const RENEWAL_MAX: Duration = Duration::from_secs(2);

enum Outcome {
    Detached,
    /// The copy had this age, if that was known.
    Forced(Option<Duration>),
    /// Neither side took writes for this long, unless an earlier run had begun to open the standby.
    Switched(Option<Duration>),
    WasOpen,
}

/// A planned switch that has opened the standby.
struct Switched {
    paused: Option<Duration>,
    former_source: Nodes,
    /// Why the former source can't follow, if `--force` has made the switch all the same.
    way_back: Result<(), Failure>,
}

impl Promote {
    pub fn run(&self) -> Result<(), Failure> {
        let nodes = &self.nodes;
        let own = with_members(nodes, &self.login.for_targets(nodes)?)?;
        let standby = &mut LeaderClient::new(&own);
        let shards = status::fetch(standby)?;
        if self.detach {
            return self.detach(standby, &shards);
        } else if self.force && is_fenced_in_group(&shards) {
            return self.reopen(standby, &shards);
        }
        let Some(source) = self.source_of(&shards)? else {
            self.check_former_source(&shards[0])?;
            return self.report(&Outcome::WasOpen, None, &own);
        };
        let (begun, options) = (runtime::now(), self.source_login.for_targets(&source)?);
        let mut found = find_node(&source, &options).map(|(node, shards)| Contact {
            addresses: source.clone(),
            node,
            shards,
        });
        let is_reached = found.is_ok();
        let mut rivals = Rivals::of_source(standby, &source, &mut found, &self.source_login)?;
        if let Some(successor) = &rivals.successor {
            if !self.force {
                return Err(Failure::Remote(self.overtaken(successor)));
            }
            found = Err(Failure::Remote(format!(
                "{nodes} may lack the writes of {successor}, which has taken the place of its source. Unless that was \
                 detached, it is fenced as soon as it is reached"
            )));
        }
        if let Ok(found) = &found {
            self.check_levels(found, &options)?;
        }
        let failure = match found.and_then(|found| self.switch(standby, &shards, found, &options)) {
            Ok(Switched { paused, former_source: old, way_back }) => {
                rivals.announce(standby);
                self.report(&Outcome::Switched(paused), Some(&old.addresses[0]), &own)?;
                let has_begun = |it: &ShardStatus| {
                    !it.hands_over() && (!it.positions.is_empty() || !it.staged.is_empty())
                };
                let follows =
                    way_back.and_then(|()| await_feeder(&mut LeaderClient::new(&old), has_begun));
                return follows.map_err(|failure| {
                    Failure::Remote(format!("{nodes} is open with all writes, but {failure}"))
                });
            }
            Err(failure) => failure,
        };
        if !is_reached && is_fed_since(standby, begun) {
            return Err(Failure::Remote(format!(
                "{failure}\nThe source is running, and {nodes} follows it, so nothing was changed. Run this command \
                 with the settings of a node of the standby, or give the source's login with --source-config"
            )));
        } else if !self.force {
            return Err(Failure::Remote(format!(
                "{failure}\n{}",
                Self::advice(standby, is_reached)
            )));
        }
        warn(format_args!("{}", failure.to_string().lines().next().unwrap_or_default()));
        let age = self.open_alone(standby, Following::IS_UNFENCED)?;
        rivals.announce(standby);
        self.report(&Outcome::Forced(age), Some(&source[0]), &own)
    }

    /// Fails if the source has keys at the levels, which a standby lacks, unless the user does without them. A switch
    /// that has begun is always finished.
    fn check_levels(&self, source: &Contact, options: &ConnectOptions) -> Result<(), Failure> {
        if self.skip_levels || self.force || source.shards.iter().any(|it| it.source.is_some()) {
            return Ok(());
        }
        let address = &source.node.address;
        let count = count_levels(&with_members(&address.clone().into(), options)?)?;
        if count == 0 {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "{address} has {} at the levels quorum or eventual, which a standby does not copy, so nothing was \
             changed. To leave them there, add --skip-levels",
            keys(count)
        )))
    }

    /// Explains why a standby is not promoted while `successor` is open in the place of its source.
    fn overtaken(&self, successor: &str) -> String {
        let nodes = &self.nodes;
        format!(
            "{successor} has taken the place of the source of {nodes}, so nothing was changed. First run `quorate \
             demote {nodes} --standby-of {successor}`, which discards the writes that only {nodes} has. If \
             {successor} is lost, add --force to give up the writes that only that one has"
        )
    }

    /// Opens a fenced cluster whose successor is lost. Unlike a detached one, it fences that when it returns.
    fn reopen(
        &self,
        cluster: &mut LeaderClient<'_>,
        shards: &[ShardStatus],
    ) -> Result<(), Failure> {
        let (own, named) = (&shards[0], shards.iter().find_map(ShardStatus::fenced_for));
        let (nodes, mut rivals) = (&self.nodes, Rivals::of_fenced(cluster, &self.source_login)?);
        if let Some(open) = &rivals.successor {
            return Err(Failure::Refused(format!(
                "{nodes} is fenced, and {open} is open. Run `quorate demote {nodes} --standby-of {open}`, which \
                 discards the writes that only {nodes} has. To keep this cluster instead, first run `quorate promote \
                 {open} --detach`, repeat this command, and demote {open}, which discards its newer writes"
            )));
        }
        let has_former = own.former_source.is_some();
        let was_watching = has_former && !own.watch.is_empty();
        self.open_alone(cluster, if was_watching { Following::IS_UNFENCED } else { IS_STANDBY })?;
        if has_former && !was_watching {
            former_source::set_state(cluster, own.epoch, "")?;
        }
        rivals.announce(cluster);
        let successor = named.map(Target::parse).transpose()?;
        self.report(&Outcome::Forced(None), successor.as_ref(), cluster.nodes)
    }

    /// Opens the cluster whatever it follows, ends its watch over a former source, and takes it out of its group.
    fn detach(
        &self,
        cluster: &mut LeaderClient<'_>,
        shards: &[ShardStatus],
    ) -> Result<(), Failure> {
        if shards.iter().any(|shard| shard.source.is_some()) {
            self.open_alone(cluster, "")?;
            if claim::selection(shards).is_some() {
                warn(format_args!(
                    "the keys were copied one by one, and are consistent only if the source had stopped changing"
                ));
            }
        } else {
            if shards.iter().any(|shard| !shard.watch.is_empty()) {
                former_source::set_state(cluster, shards[0].epoch, "")?;
            }
            group::detach(cluster)?;
        }
        self.report(&Outcome::Detached, None, cluster.nodes)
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
            "{} is no standby, and both it and {} take writes. Run `quorate demote` on the one that is outdated, \
             which discards the writes that only that one has",
            self.nodes, node.address
        );
        if !self.force {
            return Err(Failure::Refused(text));
        }
        warn(format_args!("{text}"));
        Ok(())
    }

    /// Describes the copy after a failure, and what `--force` would do.
    fn advice(standby: &mut LeaderClient<'_>, is_reached: bool) -> String {
        let problem = problem(standby).map(|text| format!(" Its leader reports: {text}."));
        let next = if is_reached {
            "The source answers. Add --force only if it has lost its data; otherwise try again"
        } else {
            "If the source is lost or has no majority, add --force to give up its later writes"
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
            Some(source) if shards.iter().all(|it| it.positions.is_empty()) => {
                let flag = if is_fenced_in_group(shards) { "--force" } else { "--detach" };
                Err(Failure::Refused(format!(
                    "{nodes} is fenced in favour of {}, and is no standby. If that one is open, make this one its \
                     standby with `quorate demote`, which discards the writes that only this one has. Otherwise repeat \
                     the command that was interrupted. If it is lost, {flag} opens this one without that one's writes",
                    escape_controls(source)
                )))
            }
            Some(source) => Err(Failure::Refused(format!(
                "{nodes} follows {} but is no standby. Finish with `quorate import --cut-over`. If the other \
                 side is lost for good, --detach opens this one",
                escape_controls(source)
            ))),
            None if shards[0].epoch > 0 => Ok(None),
            None => Err(Failure::Refused(format!("{nodes} is no standby, and has never been one"))),
        }
    }

    /// Swaps the roles of the clusters.
    fn switch(
        &self,
        standby: &mut LeaderClient<'_>,
        shards: &[ShardStatus],
        Contact { mut node, shards: at_source, .. }: Contact,
        options: &ConnectOptions,
    ) -> Result<Switched, Failure> {
        let old = with_members(&node.address.clone().into(), options)?;
        let (own, own_addresses) =
            (standby.nodes, own_addresses(&self.nodes, standby.nodes, &node.address)?);
        let name = addresses::describe(&own_addresses);
        self.check_successor(&name, &node.address, &at_source)?;
        let is_closed = shards.iter().all(|shard| shard.source.is_some());
        if is_closed {
            await_feeder(standby, has_settled)?;
        }
        let limits = CutOverOptions {
            max_pause: Some(self.max_pause),
            stop_all_databases: false,
            skip_levels: true,
        };
        let mut source = open_source(&node.address, options)?;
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
        let mut way_back = Ok(());
        if is_closed && at_source.iter().all(|shard| shard.standby_source().is_none()) {
            way_back = login_check::ask(&old, at_source[0].epoch, &own_addresses);
        }
        if let (Err(failure), false) = (&way_back, self.force) {
            return Err(Failure::Remote(format!("{failure}; nothing was changed")));
        }
        let logs = find_node(&own.addresses, &own.options)
            .and_then(|(node, _)| Logs::open(&node.address, &own.options));
        if is_closed {
            former_source::set_state(standby, shards[0].epoch, IS_STANDBY)?;
            cut_over.await_small_lag()?;
            Versions::default().raise(&mut cut_over.connect_to_primaries()?, standby)?;
            scripts::copy(&mut node, standby)?;
            await_accounts(&mut node, standby)?;
            self.warn_of_what_stays(&mut node, &old, standby)?;
        }
        let mut logs = Some(logs);
        let paused = cut_over.switch(&mut |primary| {
            let ends = logs.take().map_or(Ok(Vec::new()), |logs| logs?.end_words());
            let ends = ends.unwrap_or_else(|failure| {
                warn(format_args!("the source will need a new copy: {failure}"));
                Vec::new()
            });
            check_is_closed(standby, shards[0].epoch)?;
            hand_over(&mut LeaderClient::new(&old), &name, &ends)?;
            // As a standby, the source refuses further changes of users. This member must have the earlier ones.
            Point::end_of_log(primary, "")?;
            await_accounts(primary, standby)
        })?;
        Ok(Switched { paused, former_source: old, way_back })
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
                "{source} has become a standby of {}; use `quorate demote` to replace the data of {} by a copy of that \
                 cluster",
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
        let count = count_levels(source)?;
        if count > 0 {
            let (count, source) = (keys(count), &node.address);
            warn(format_args!("the weaker databases stay at {source}, with {count}"));
        }
        Ok(())
    }

    /// Opens a cluster with the keys that it has, and gives the field [`Following::WATCH`] this value. Returns the age
    /// of its copy.
    fn open_alone(
        &self,
        standby: &mut LeaderClient<'_>,
        watch: &str,
    ) -> Result<Option<Duration>, Failure> {
        let mut shards = status::fetch(standby)?;
        follow::finish_switch(standby.nodes, &everything(), &mut shards)?;
        let epoch = shards[0].epoch.to_string();
        shards.retain(|shard| shard.source.is_some());
        // A demoted cluster has its own keys until its first copy is complete.
        let has_own_keys = shards.iter().all(|it| it.positions.is_empty() && it.epoch > 1);
        let is_whole = |it: &ShardStatus| it.has_complete_copy() || it.is_fenced();
        if !(has_own_keys || shards.iter().all(is_whole) || (self.force && self.detach)) {
            return Err(Failure::Remote(format!(
                "{} has no complete copy, and stays closed. --force with --detach opens it with the keys that it has",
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
        if let Some(why) = standby.request(&["FOLLOW", "SET", &epoch, "WATCH", watch])?.error()
            && !watch.is_empty()
        {
            warn(format_args!(
                "{} will not fence its source: {}",
                self.nodes,
                escape_controls(why)
            ));
        }
        standby.call(&Vec::from_iter(request.iter().map(String::as_str)))?;
        if shards.iter().all(|it| it.is_fenced() || it.standby_source().is_none()) {
            return Ok(None);
        } else if has_own_keys {
            warn(format_args!(
                "{} never got a copy, and has the keys from before it was demoted",
                self.nodes
            ));
        } else if age.is_none() {
            warn(format_args!("{} may lack the users of its source", self.nodes));
        }
        Ok(age.map(|age| age + runtime::since(asked)))
    }

    fn report(
        &self,
        outcome: &Outcome,
        source: Option<&Target>,
        own: &Nodes,
    ) -> Result<(), Failure> {
        let (nodes, source) = (self.nodes.to_string(), source.map(Target::to_string));
        let ms = |time: &Option<Duration>| time.map(|time| time.as_millis() as u64);
        if self.json {
            let (outcome, paused_ms, age_ms) = match outcome {
                Outcome::Detached => ("detached", None, None),
                Outcome::Forced(age) => ("forced", None, ms(age)),
                Outcome::Switched(paused) => ("switched", ms(paused), None),
                Outcome::WasOpen => ("was_open", None, None),
            };
            let report = json!({
                "promoted": nodes, "source": source, "outcome": outcome, "paused_ms": paused_ms, "age_ms": age_ms,
            });
            print(format_args!("{report}\n"));
            return Ok(());
        }
        let source = source.unwrap_or_default();
        let rest = match outcome {
            Outcome::Detached => "it is independent of any other cluster".to_owned(),
            Outcome::Forced(age) => format!(
                "its copy was {}\nIt fences {source} as soon as it reaches it. Then run this there, which \
                 discards the writes that only {source} has:\n  quorate demote {source} --standby-of {}",
                describe(*age),
                own_addresses(&self.nodes, own, &Target::parse(&source)?)?[0]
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
        Ok(())
    }
}

/// Returns the number of keys at the levels quorum and eventual.
fn count_levels(nodes: &Nodes) -> Result<u64, Failure> {
    let mut cluster = LeaderClient::new(nodes);
    Ok(cluster.count_keys("quorum")? + cluster.count_keys("eventual")?)
}

/// Whether a cluster is fenced, and its group can fence the successor in turn.
fn is_fenced_in_group(shards: &[ShardStatus]) -> bool {
    let named = shards.iter().find_map(ShardStatus::fenced_for);
    let (Some(named), Some(view)) = (named, group::view(shards)) else { return false };
    shards.iter().all(|shard| shard.standby_source().is_none())
        && (view.own().role == Role::Fenced || view.others().any(|peer| peer.is_at(named)))
}

/// Whether the feeder has found the source serving after `begun`. It waits for that only if the copy is young.
fn is_fed_since(standby: &mut LeaderClient<'_>, begun: Instant) -> bool {
    loop {
        let (elapsed, Ok(Some(age))) = (runtime::since(begun), age(standby)) else { return false };
        if age < elapsed {
            return true;
        } else if elapsed >= RENEWAL_MAX || age >= elapsed + RENEWAL_MAX {
            return false;
        }
        runtime::sleep(POLL_INTERVAL);
    }
}

/// Fails unless the standby is still closed. Otherwise what was read from its logs before may be behind its own writes.
fn check_is_closed(standby: &mut LeaderClient<'_>, epoch: u64) -> Result<(), Failure> {
    if status::fetch(standby)?.iter().any(|it| it.source.is_none() || it.epoch != epoch) {
        let name = &standby.nodes.addresses[0];
        return Err(Failure::Remote(format!("somebody else has opened {name}")));
    }
    Ok(())
}

/// Makes the fenced source the standby of `successor`, at the positions `ends`. It keeps an earlier run's epoch.
fn hand_over(
    source: &mut LeaderClient<'_>,
    successor: &str,
    ends: &[String],
) -> Result<(), Failure> {
    let shards = status::fetch(source)?;
    let begun = shards.iter().find(|shard| shard.standby_source().is_some());
    let epoch = begun.map_or_else(|| next_epoch(&shards), |shard| shard.epoch).to_string();
    let mut request = vec!["FOLLOW", "START", successor, &epoch, "FENCED"];
    request.extend(ends.iter().map(String::as_str));
    source.call(&request).map(drop)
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
