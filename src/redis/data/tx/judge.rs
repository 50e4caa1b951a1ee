//! Detects cross-slot requests, which work only because there is a single shard. Every request is checked, not a
//! sample. Commands with one key never get here.

use super::{requests::Requests, route::Route};
use crate::{
    command::{Spec, spec::Scope, types::sort},
    crossings::{Crossings, Example},
};
use base::{proto::Args, slot::Slot};

type Call<'a> = (&'static Spec, Args<'a>);

/// Tracks the slots that one script or transaction uses.
pub(super) struct Judge {
    /// The route of the keys that the request's arguments name. `None` if the request is not being checked.
    named: Option<Route>,
    slots: u32,
    /// The first command that has used a key outside that route.
    stray: Option<Example>,
}

impl Judge {
    /// Starts checking a request, unless there are several shards: cross-slot requests are then refused, and are
    /// counted as errors.
    pub(super) fn begin(requests: &Requests, at: usize, slots: u32, is_sharded: bool) -> Self {
        Self { named: (!is_sharded).then(|| requests.route(at, slots)), slots, stray: None }
    }

    #[inline]
    pub(super) fn on_call(&mut self, call: Call<'_>) {
        if let Some(named) = self.named.filter(|named| *named != Route::CrossSlot)
            && widened(named, call, self.slots) != named
        {
            let is_beyond = |(_, slot): &(_, Option<Slot>)| slot.map(Route::Slot) != Some(named);
            let keys = keys_of(call, self.slots).filter(is_beyond).map(|(key, _)| key);
            (self.named, self.stray) = (None, Some(Example::of(Some(call.0.name), keys)));
        }
    }

    /// Called when the request has its reply. Counts it in `found` if it needed several slots.
    pub(super) fn end(self, requests: &Requests, at: usize, found: &mut Crossings) {
        let command = requests.called(at).name;
        if let Some(example) = self.stray {
            found.add((command, true), 1, || example);
        } else if self.named == Some(Route::CrossSlot) {
            found.add((command, false), 1, || requests.example(at, self.slots));
        }
    }
}

impl Requests {
    /// Counts a request that is not a script or transaction, if it needs several slots.
    pub fn judge(&self, at: usize, slots: u32, found: &mut Crossings) {
        let call = (self.called(at), self.args(at));
        if widened(Route::Anywhere, call, slots) == Route::CrossSlot {
            found.add((call.0.name, false), 1, || self.example(at, slots));
        }
    }

    /// Returns an example with the request's first key, and its first key in another slot.
    #[cold]
    fn example(&self, at: usize, slots: u32) -> Example {
        let is_transaction = self.called(at).name == "exec";
        let queued = || self.commands(at).filter_map(|args| Some((Spec::of(args).ok()?, args)));
        let watched = is_transaction.then(|| self.watched(at)).into_iter().flatten().flatten();
        let watched = watched.map(|(_, key, _)| (key, Some(Slot::of(key, slots))));
        let calls = queued().chain((!is_transaction).then(|| (self.called(at), self.args(at))));
        let mut keys = watched.chain(calls.flat_map(|call| keys_of(call, slots)));
        let first = keys.next();
        let other = keys.find(|(_, slot)| first.is_some_and(|(_, first)| first != *slot));
        let inner = queued().find(|(called, _)| called.scope() != Scope::Named);
        let keys = first.into_iter().chain(other).map(|(key, _)| key);
        Example::of(inner.map(|(called, _)| called.name), keys)
    }
}

/// Returns the route of a request that has `route` so far and also contains this command.
#[inline]
fn widened(route: Route, call: Call<'_>, slots: u32) -> Route {
    let route = route.with_keys(call, slots);
    let is_beyond = |(_, slot): (_, Option<Slot>)| slot.map(Route::Slot) != Some(route);
    if call.0.is_compound && patterns_of(call, slots).any(is_beyond) {
        Route::CrossSlot
    } else {
        route
    }
}

/// Returns the keys and SORT patterns of a command, each with its slot. A pattern may have no fixed slot.
fn keys_of(call: Call<'_>, slots: u32) -> impl Iterator<Item = (&[u8], Option<Slot>)> {
    let keys = call.0.keys_of(call.1).into_iter();
    keys.map(move |(key, _)| (key, Some(Slot::of(key, slots)))).chain(patterns_of(call, slots))
}

fn patterns_of(
    (called, args): Call<'_>,
    slots: u32,
) -> impl Iterator<Item = (&[u8], Option<Slot>)> {
    let patterns = called.name.starts_with("sort").then(|| sort::patterns(args));
    patterns.into_iter().flatten().map(move |(text, before)| (text, Slot::of_tag(before, slots)))
}
