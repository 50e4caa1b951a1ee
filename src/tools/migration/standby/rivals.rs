//! What `quorate promote` finds out about the other clusters of a group, one of which may be open already.

use client::{ConnectOptions, LeaderClient, Targets};
use data::store::strong::Role;
use tool::Failure;

use super::group::{self, Contact};
use crate::follow::status::{self, ShardStatus};

pub(super) struct Rivals {
    contacts: Vec<Result<Contact, Failure>>,
    /// The address of a cluster that has been opened in the place of the one that was asked about.
    pub(super) successor: Option<String>,
}

impl Rivals {
    /// Asks about the source of `standby`, which is at `addresses` and may have answered. A successor counts even if it
    /// has been detached since, because it has writes that the source lacks.
    pub(super) fn of_source(
        standby: &mut LeaderClient<'_>,
        addresses: &Targets,
        source: &mut Result<Contact, Failure>,
        login: &ConnectOptions,
    ) -> Result<Self, Failure> {
        let mut shards = status::fetch(standby)?;
        group::exchange(standby, &mut shards, std::slice::from_mut(source))?;
        let at_source = source.as_ref().map_or(&[][..], |it| &it.shards);
        let theirs = group::view(at_source);
        let names = theirs.as_ref().map_or("", |it| &it.own().addresses);
        let names = format!("{addresses},{names}");
        let named = at_source.iter().find_map(ShardStatus::fenced_for);
        let contacts = ask(standby, &mut shards, named, &names, login)?;

        let own = group::view(&shards);
        let in_view = own.as_ref().and_then(|it| Some(it.successor_of(&names)?.address()));
        let is_outdated = theirs.is_some_and(|it| it.own().role == Role::Fenced);
        let is_open = matches!(contacts.first(), Some(Ok(it)) if it.is_open());
        let is_own = |address: &str| own.as_ref().is_some_and(|it| it.own().is_at(address));
        let in_fence = named.filter(|it| is_open || (is_outdated && !is_own(it)));
        let successor = in_view.or(in_fence);
        Ok(Self { successor: successor.map(str::to_owned), contacts })
    }

    /// Asks about a fenced cluster. A successor counts only if it answers, and has neither been detached nor lost its
    /// disks.
    pub(super) fn of_fenced(
        cluster: &mut LeaderClient<'_>,
        login: &ConnectOptions,
    ) -> Result<Self, Failure> {
        let mut shards = status::fetch(cluster)?;
        let named = shards.iter().find_map(ShardStatus::fenced_for).map(str::to_owned);
        let contacts = ask(cluster, &mut shards, named.as_deref(), "", login)?;
        let own = group::view(&shards);
        let is_rival = |it: &Contact| match group::view(&it.shards) {
            Some(theirs) => own.as_ref().is_some_and(|own| own.is_with(&theirs)),
            // An earlier release shows no view.
            None => it.shards[0].watched().is_some(),
        };
        let open = contacts.iter().flatten().find(|it| it.is_open() && is_rival(it));
        Ok(Self { successor: open.map(|it| it.node.address.to_string()), contacts })
    }

    /// Tells those that have answered that `cluster` is open. Its feeder does that too, but only a moment later.
    pub(super) fn announce(&mut self, cluster: &mut LeaderClient<'_>) {
        if self.contacts.iter().any(Result::is_ok)
            && let Ok(mut shards) = status::fetch(cluster)
        {
            let _ = group::exchange(cluster, &mut shards, &mut self.contacts);
        }
    }
}

/// Exchanges views with the group of `cluster`, but for the one at `except`. The first contact is the cluster that is
/// `named` in a fence, if there is one: an earlier release or an import may have left that out of the group.
fn ask(
    cluster: &mut LeaderClient<'_>,
    shards: &mut Vec<ShardStatus>,
    named: Option<&str>,
    except: &str,
    login: &ConnectOptions,
) -> Result<Vec<Result<Contact, Failure>>, Failure> {
    let mut lists = Vec::from_iter(named.map(Targets::parse).transpose()?);
    lists.extend(group::others(shards, except));
    let mut contacts = group::visit(cluster, lists, login)?;
    group::exchange(cluster, shards, &mut contacts)?;
    Ok(contacts)
}
