//! The descriptor of lists.

use crate::command::types::descriptor::{Descriptor, Propagation};
use rdb::Value;
use store::{
    sequence::Edit,
    strong::{CollectionHeader, Kind},
};

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: super::encoding,
    len: |list| list.elements.len(),
    is_complete: |_| true,
    check_size: |room, list| {
        room.check(list.elements.size(), list.elements.iter().map(<[u8]>::len))
    },
    value: |list| Value::List(list.elements.iter().collect()),
    build: |_, value| {
        let Value::List(all) = value else { return None };
        let mut edit = Edit::new();
        all.iter().for_each(|element| edit.push(&[element]));
        Some((CollectionHeader::plain(Kind::List), edit))
    },
    propagate: |edit, commands| {
        super::propagate(edit.key, edit.before.elements, (edit.steps, &edit.diff), commands);
        Propagation::Written
    },
};
