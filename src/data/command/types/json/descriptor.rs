//! The descriptor of json.

use crate::command::types::descriptor::{Descriptor, Propagation};
use rdb::{ModuleValue, Value};

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: |_| "raw",
    len: |_| 1,
    is_complete: |_| false,
    check_size: |room, all| room.check(all.elements.size(), all.elements.iter().map(<[u8]>::len)),
    value: |all| Value::Module(ModuleValue { kind: all.head.kind, version: 0, fields: Vec::new() }),
    build: |_, value| {
        let Value::Module(_) = value else { return None };
        None
    },
    propagate: |_, _| Propagation::NeedsRestore,
};
