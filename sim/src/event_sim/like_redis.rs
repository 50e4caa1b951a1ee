//! Members that differ in the settings that `--like-redis` changes, and the problem that their status then shows.

use base::{protocol::Protocol, record::Db, time::Now};
use data::command::{
    eviction::{Order, Policy},
    parameters::Settings,
};
use node::Node;

use crate::chance::Chance;

/// The first protocol in which members report their settings.
const REPORTS_SINCE: Protocol = Protocol(22);

/// Returns the settings that a node starts with. It has no eviction policy, so it evicts nothing.
pub(super) fn settings_of(seed: u64, id: usize, usual: &Settings) -> Settings {
    let mut of_run = Chance::new(seed, "like redis", 1);
    let mut of_node = Chance::new(seed, "like redis node", id as u64);
    let mut is_changed = || of_node.percent(of_run.pick(&[0, 50, 50, 100]));
    let (says_redis, evicts_strong) = (is_changed(), is_changed());
    let caches = if evicts_strong { "0".parse().expect("a database") } else { usual.caches };
    Settings { says_redis, caches, ..*usual }
}

/// Gives some nodes an eviction policy, with which clients notice the databases that may be evicted.
pub(super) fn draw_policy(seed: u64, id: usize, node: &mut Node) {
    let has_policy = Chance::new(seed, "eviction policy", id as u64).percent(25);
    let policy = Policy { order: has_policy.then_some(Order::Lru), volatile: has_policy };
    node.set_settings(Settings { policy, ..*node.settings() });
}

/// Describes a member whose status is wrong about the settings, if there is one.
pub(super) fn wrong_status(members: &[(usize, &Node, Protocol, Now)]) -> Option<String> {
    let reporting = members.iter().filter(|(_, _, protocol, _)| *protocol >= REPORTS_SINCE);
    let all = Vec::from_iter(reporting.map(|(_, node, ..)| node.settings()));
    let differ = |of: fn(&Settings) -> bool| all.iter().any(|it| of(it) != of(all[0]));
    let has_policy = all.iter().any(|it| it.policy.order.is_some());
    let is_noticed =
        differ(|it| it.says_redis) || (has_policy && differ(|it| it.caches.has(Db::STRONG)));
    members.iter().find_map(|&(id, node, protocol, now)| {
        let names_it = node.problem_names(now).contains(&"settings_differ");
        let verb = if names_it { "names" } else { "does not name" };
        let is_wrong = names_it != (is_noticed && protocol >= REPORTS_SINCE);
        is_wrong.then(|| format!("n{id} {verb} settings_differ"))
    })
}
