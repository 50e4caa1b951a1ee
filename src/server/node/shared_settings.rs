//! The settings in which clients can notice that members differ, such as those whose defaults `--like-redis` changes.
//! Members report them to each other for the status only. Each node follows its own.

use crate::wire::Frame;
use base::{protocol::Protocol, record::Db};
use cluster::{Advice, Remedy};
use data::command::parameters::Settings;

/// The first protocol with [`Frame::Settings`].
pub(crate) const PROTOCOL: Protocol = Protocol(22);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SharedSettings {
    pub(crate) says_redis: bool,
    /// Whether `max-memory-policy` is another than `noeviction`.
    pub(crate) has_policy: bool,
    /// Whether `max-memory-databases` includes the strong databases.
    pub(crate) evicts_strong: bool,
    /// Whether `sentinel-replicas` is on.
    pub(crate) true_roles: bool,
}

impl SharedSettings {
    pub(crate) fn of(settings: &Settings, true_roles: bool) -> Self {
        Self {
            true_roles,
            says_redis: settings.says_redis,
            has_policy: settings.policy.order.is_some(),
            evicts_strong: settings.caches.has(Db::STRONG),
        }
    }

    pub(crate) const fn frame(self) -> Frame<'static> {
        let Self { says_redis, has_policy, evicts_strong, true_roles } = self;
        Frame::Settings { says_redis, has_policy, evicts_strong, true_roles }
    }
}

/// Describes the differences between these members that clients can notice, if there are any. The text does not depend
/// on the order of the members, so that all of them report the same problem.
pub(crate) fn problem(mut members: Vec<(&str, SharedSettings)>) -> Option<Advice> {
    members.sort_by_key(|(name, _)| *name);
    let split = |has: fn(&SharedSettings) -> bool| {
        let [with, without] = [true, false].map(|wanted| {
            let selected = members.iter().filter(|(_, settings)| has(settings) == wanted);
            Vec::from_iter(selected.map(|(name, _)| *name)).join(", ")
        });
        (!with.is_empty() && !without.is_empty()).then(|| format!("at {with} but not at {without}"))
    };
    let has_policy = members.iter().any(|(_, settings)| settings.has_policy);
    let eviction = split(|it| it.evicts_strong).filter(|_| has_policy).map(|places| {
        format!(
            "max-memory-databases has 0 {places}, so the leader decides between eviction and OOM"
        )
    });
    let name = split(|it| it.says_redis).map(|places| {
        format!("extended-redis-compatibility is yes {places}, so HELLO gives different names")
    });
    let roles = split(|it| it.true_roles).map(|places| {
        format!("sentinel-replicas is on {places}, so clients can't tell the leader by its role")
    });
    let differences = Vec::from_iter([eviction, name, roles].into_iter().flatten()).join("; ");
    (!differences.is_empty()).then(|| {
        let align = Remedy::by_hand("give all members the same settings, including --like-redis");
        Advice::new("").then("", align).note(": ").note(&differences)
    })
}
