//! The descriptor of sets.

use crate::command::types::descriptor::{Descriptor, Propagation};
use crate::command::types::members::{self, Members};
use rdb::Value;

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: super::encoding,
    len: |set| Members::from(set).len(),
    is_complete: |_| true,
    check_size: |room, set| room.check(set.elements.size(), set.elements.iter().map(<[u8]>::len)),
    value: |set| Value::Set(super::members(set).collect()),
    build: |rng, value| {
        let Value::Set(all) = value else { return None };
        Some(super::build(rng, all.iter().collect()))
    },
    propagate: |edit, commands| {
        members::propagate(edit.key, edit.before, &edit.diff, commands);
        Propagation::Written
    },
};
