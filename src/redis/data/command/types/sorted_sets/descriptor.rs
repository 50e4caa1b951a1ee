//! The descriptor of sorted sets.

use crate::command::types::descriptor::{Descriptor, Propagation};
use rdb::Value;

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: super::encoding,
    len: |set| super::members(set).len(),
    is_complete: |_| true,
    // The stored size may include each member twice.
    check_size: |room, set| {
        room.check(set.elements.size(), super::members(set).map(|(member, _)| member.len()))
    },
    value: |set| {
        let all = super::members(set);
        let members = all.clone().map(|(member, _)| member).collect();
        Value::SortedSet(members, all.map(|(_, score)| score).collect())
    },
    build: |rng, value| {
        let Value::SortedSet(members, scores) = value else { return None };
        Some(super::build(rng, members.iter().zip(scores.iter().copied()).collect()))
    },
    propagate: |edit, commands| {
        super::propagate(edit.key, edit.before, &edit.diff, commands);
        Propagation::Written
    },
};
