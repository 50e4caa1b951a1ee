//! The list of the types of collections.

use super::{bloom, descriptor::Descriptor, hashes, json, lists, sets, sorted_sets, streams};
use base::rng::Rng;
use rdb::{Unfit, Value};
use store::strong::{Collection, Kind};

pub(super) const fn descriptor(kind: Kind) -> &'static Descriptor {
    match kind {
        Kind::Bloom => &bloom::descriptor::DESCRIPTOR,
        Kind::Hash => &hashes::descriptor::DESCRIPTOR,
        Kind::Json => &json::descriptor::DESCRIPTOR,
        Kind::List => &lists::descriptor::DESCRIPTOR,
        Kind::Set => &sets::descriptor::DESCRIPTOR,
        Kind::SortedSet => &sorted_sets::descriptor::DESCRIPTOR,
        Kind::Stream => &streams::descriptor::DESCRIPTOR,
    }
}

/// Copies the contents of a collection into a `Value`.
#[must_use]
pub fn value_of(collection: Collection<'_>) -> Value {
    (descriptor(collection.head.kind).value)(collection)
}

/// Checks that RESTORE would accept the value of a module's type, whose fields the RDB reader does not interpret.
pub fn check_module_value(value: &Value) -> Result<&Value, Unfit> {
    match value {
        Value::Module(module)
            if (descriptor(module.kind).build)(&mut Rng::new(0), value).is_none() =>
        {
            Err(Unfit::Type("module in an unsupported encoding"))
        }
        _ => Ok(value),
    }
}
