//! What `quorate promote` finds out about the other clusters of a group, one of which may be open already.

use client::{ConnectOptions, LeaderClient, Targets};
use data::store::strong::Group;
use tool::Failure;

use super::group::{self, Contact};
use crate::follow::status::{self, ShardStatus};

pub(super) struct Rivals {
    contacts: Vec<Result<Contact, Failure>>,
    /// The address of a cluster that has been opened in the place of the one that was asked about.
    pub(super) successor: Option<String>,
}

impl Rivals {
    /// Asks about the source of `standby`, which is at `addresses` and may have answered.
    pub(super) fn of_source(
        standby: &mut LeaderClient<'_>,
        addresses: &Targets,
        source: &mut Result<Contact, Failure>,
        login: &ConnectOptions,
    ) -> Result<Self, Failure> {
        let mut shards = status::fetch(standby)?;
        group::exchange(standby, &mut shards, std::slice::from_mut(source))?;
        let at_source = source.as_ref().map_or(&[][..], |it| &it.shards);
        let names = group::view(at_source).map(|it| it.own().addresses.clone());
        let names = format!("{addresses},{}", names.unwrap_or_default());
        let mut rivals = Self::ask(standby, &mut shards, &names, at_source, login)?;
        rivals.successor = rivals
            .successor
            .or_else(|| Some(group::view(&shards)?.successor_of(&names)?.address().to_owned()));
        Ok(rivals)
    }

    /// Asks about a fenced cluster. Only a successor that answers counts.
    pub(super) fn of_fenced(
        cluster: &mut LeaderClient<'_>,
        login: &ConnectOptions,
    ) -> Result<Self, Failure> {
        let own = status::fetch(cluster)?;
        let mut rivals = Self::ask(cluster, &mut own.clone(), "", &own, login)?;
        let is_with = |it: &Contact| {
            group::view(&it.shards).zip(group::view(&own)).is_some_and(|(a, b)| a.is_with(&b))
        };
        let open = rivals.contacts.iter().flatten().find(|it| it.is_open() && is_with(it));
        rivals.successor = rivals.successor.take().or_else(|| Some(open?.node.address.to_string()));
        Ok(rivals)
    }

    /// Tells those that have answered that `cluster` is open. Its feeder does that too, but only a moment later.
    pub(super) fn announce(&mut self, cluster: &mut LeaderClient<'_>) {
        if self.contacts.iter().any(Result::is_ok)
            && let Ok(mut shards) = status::fetch(cluster)
        {
            let _ = group::exchange(cluster, &mut shards, &mut self.contacts);
        }
    }

    /// Exchanges views with the group of `cluster`, but for the one at `except`. If the shards `subject` are fenced, it
    /// also asks the cluster that the fence names, which an earlier release or an import may have left out of the group.
    fn ask(
        cluster: &mut LeaderClient<'_>,
        shards: &mut Vec<ShardStatus>,
        except: &str,
        subject: &[ShardStatus],
        login: &ConnectOptions,
    ) -> Result<Self, Failure> {
        let named = subject.iter().find_map(ShardStatus::fenced_for);
        let named = named.and_then(|it| Targets::parse(it).ok());
        let lists = named.iter().cloned().chain(group::others(shards, except)).collect();
        let mut contacts = group::visit(cluster, lists, login)?;
        group::exchange(cluster, shards, &mut contacts)?;
        let has_left = |it: &Contact| {
            let views = group::view(shards).zip(group::view(&it.shards));
            views.is_some_and(|(own, theirs): (Group, Group)| own.was_left_by(&theirs))
        };
        let first = contacts.iter().take(usize::from(named.is_some())).flatten().next();
        let successor = first.filter(|it| it.is_open() && !has_left(it));
        Ok(Self { successor: successor.map(|it| it.node.address.to_string()), contacts })
    }
}
