//! Converts a filter to and from the fields that it has in Redis' formats.
//!
//! ```text
//!   items, sub-filters, flags, expansion
//!   for each sub-filter: capacity, error rate, hashes, bits per item, bits, 0, its bytes, items
//! ```

use super::{
    filter::{self, BLOOM, Filter},
    header::{Header, SubFilter},
};
use crate::command::types::descriptor::{Descriptor, Propagation};
use rdb::{
    ModuleField::{self, Double, Unsigned},
    ModuleValue, Value,
};
use store::{
    sequence::{Edit, Sequence},
    strong::Kind,
};

const ENCODING_VERSION: u16 = 4;
const SUB_FILTER_FIELDS: usize = 8;

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: |_| "raw",
    len: |_| 1,
    is_complete: |all| Filter::open(all.elements).is_some(),
    check_size: |mut room, all| room.take(all.elements.size()),
    value: |all| {
        Value::Module(ModuleValue {
            kind: Kind::Bloom,
            version: ENCODING_VERSION,
            fields: fields(all.elements),
        })
    },
    build: |_, value| match value {
        Value::Module(value) if value.version == ENCODING_VERSION => {
            Some((BLOOM, build(&value.fields)?))
        }
        _ => None,
    },
    propagate: |_, _| Propagation::NeedsRestore,
};

fn fields(stored: Sequence<'_>) -> Vec<ModuleField> {
    let Some(filter) = Filter::open(stored) else { return Vec::new() };
    let header = &filter.header;
    let numbers = [
        header.items(),
        header.sub_filters.len() as u64,
        header.flags.into(),
        header.expansion.into(),
    ];
    let mut fields = Vec::from(numbers.map(Unsigned));
    for (sub, ranks) in filter.sub_filters() {
        fields.extend([
            Unsigned(sub.capacity),
            Double(sub.error_rate),
            Unsigned(sub.hashes.into()),
            Double(sub.bits_per_item),
            Unsigned(sub.bits()),
            Unsigned(0),
            ModuleField::String(filter::concatenate(stored, ranks)),
            Unsigned(sub.items),
        ]);
    }
    fields
}

fn build(fields: &[ModuleField]) -> Option<Edit> {
    let [Unsigned(items), Unsigned(count), Unsigned(flags), Unsigned(expansion), ref rest @ ..] =
        *fields
    else {
        return None;
    };
    let (sub_filters, contents): (Vec<_>, Vec<_>) =
        rest.chunks(SUB_FILTER_FIELDS).map(sub_filter).collect::<Option<_>>()?;
    let header = Header {
        flags: flags.try_into().ok()?,
        expansion: expansion.try_into().ok()?,
        sub_filters,
    };
    let is_consistent =
        header.is_valid() && header.items() == items && contents.len() as u64 == count;
    is_consistent.then(|| filter::build(&header, &contents))
}

fn sub_filter(fields: &[ModuleField]) -> Option<(SubFilter, &[u8])> {
    let [
        Unsigned(capacity),
        Double(error_rate),
        Unsigned(hashes),
        Double(bits_per_item),
        Unsigned(bits),
        Unsigned(0),
        ModuleField::String(ref bytes),
        Unsigned(items),
    ] = *fields
    else {
        return None;
    };
    let hashes = hashes.try_into().ok()?;
    let sub = SubFilter { size: bytes.len(), items, error_rate, bits_per_item, hashes, capacity };
    (sub.bits() == bits).then_some((sub, bytes))
}
