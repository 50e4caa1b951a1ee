//! To be written.

pub(in crate::command) const ROWS: &[crate::command::spec::Spec] = &[];
pub(super) fn encoding(_: crate::store::strong::Collection<'_>) -> &'static str {
    "listpack"
}
