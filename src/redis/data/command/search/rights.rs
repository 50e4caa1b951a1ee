//! What a user whose keys are limited may do with an index.
//!
//! An index shows the values of all keys with its prefixes, and whoever changes it decides what its users find. So
//! inspecting one needs the right to read all those keys, and changing one also the right to write them. Only a query
//! needs neither: it runs as if the documents that the user can't read did not exist.
//!
//! A verdict depends on the prefixes and never on the documents. So it reveals nothing, and all shards decide alike.
//! Each command asks while it runs, about the definition that it then uses.

use crate::{
    acl::KeyFilter,
    command::{error::CommandError::Fixed, parse::Checked, spec::Spec},
    tx::Tx,
};
use base::{
    probe::{Mutant, planted},
    proto::Args,
};
use search::Definition;

const MAY_NOT_CHANGE: &str =
    "NOPERM No permissions to read and write all keys with the prefixes of the index";
const MAY_NOT_INSPECT: &str =
    "NOPERM No permissions to read all keys with the prefixes of the index";

/// Checks that a request may create, alter or drop an index, or change its aliases.
pub(super) fn check_change(
    tx: &Tx<'_>,
    request: Args<'_>,
    index: &Definition,
) -> Checked<'static, ()> {
    let is_allowed =
        tx.caller.rights().is_none_or(|it| it.updates_prefixes(tx.db, request, index.prefixes()));
    if !is_allowed && !planted(Mutant::ChangesAnyIndex) {
        return Err(Fixed(MAY_NOT_CHANGE));
    }
    Ok(())
}

pub(super) fn may_inspect(tx: &Tx<'_>, request: Args<'_>, index: &Definition) -> bool {
    tx.caller.rights().is_none_or(|it| it.reads_prefixes(tx.db, request, index.prefixes()))
}

/// Checks a request that reads an index. Returns a filter if the index may have documents that the user can't read.
pub(super) fn check_read(
    tx: &Tx<'_>,
    called: &Spec,
    request: Args<'_>,
    index: &Definition,
) -> Checked<'static, Option<KeyFilter>> {
    if may_inspect(tx, request, index) {
        return Ok(None);
    }
    if !matches!(called.name, "ft.aggregate" | "ft.search") {
        return Err(Fixed(MAY_NOT_INSPECT));
    }
    let rights = tx.caller.rights().filter(|_| !planted(Mutant::SearchesHiddenDocuments));
    Ok(rights.map(|rights| rights.readable_keys(tx.db, request)))
}
