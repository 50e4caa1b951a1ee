//! The descriptor of JSON documents. Redis' formats hold a document as one string of JSON text.

use super::stored::{self, JSON, with_document};
use crate::command::types::descriptor::{Descriptor, Propagation};
use base::meter::Meter;
use json::Document;
use rdb::{ModuleField, ModuleValue, Value};
use store::strong::{Collection, Kind};

const ENCODING_VERSION: u16 = 3;

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: |_| "raw",
    len: |_| 1,
    is_complete: |all| stored::is_complete(all.elements),
    check_size: |mut room, all| room.take(all.elements.size()),
    value,
    build: |_, value| {
        let Value::Module(ModuleValue { version: ENCODING_VERSION, fields, .. }) = value else {
            return None;
        };
        let [ModuleField::String(text)] = &fields[..] else { return None };
        Some((JSON, stored::build(&Document::parse(text).ok()?)))
    },
    propagate: |_, _| Propagation::NeedsRestore,
};

fn value(collection: Collection<'_>) -> Value {
    let mut fields = Vec::new();
    with_document(collection, &[], &Meter::unlimited(), |root| {
        let mut text = Vec::new();
        root.write(&mut text);
        fields.push(ModuleField::String(text));
    });
    Value::Module(ModuleValue { kind: Kind::Json, version: ENCODING_VERSION, fields })
}
