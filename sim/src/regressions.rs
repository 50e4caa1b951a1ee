//! The regression cases in `sim/cases`. Each is named after the bug that it finds. Those in its folder `exact` have
//! tests of their own, and get no variants.

use std::{
    fs,
    path::{Path, PathBuf},
};

use base::probe::Mutant;

use crate::case::Case;
pub fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("cases")
}

/// Reads a case file.
pub fn read(path: &Path) -> Result<Case, String> {
    let error = |error: String| format!("{}: {error}", path.display());
    let text = fs::read_to_string(path).map_err(|failed| error(failed.to_string()))?;
    Case::from_json(&text).map_err(error)
}

/// Returns the regression cases, except that of `mutant`, which would reveal the bug at once. The cases are sorted by
/// name, so that a seed always picks the same one.
pub fn all_but(mutant: Option<Mutant>) -> Result<Vec<Case>, String> {
    let own = mutant.map(|mutant| format!("{}.json", mutant.name()));
    let folder = folder();
    let error = |error: std::io::Error| format!("{}: {error}", folder.display());
    let paths = fs::read_dir(&folder).map_err(error)?;
    let paths: Result<Vec<PathBuf>, _> = paths.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths.map_err(error)?;
    paths.retain(|path| path.is_file() && own.as_ref().is_none_or(|own| !path.ends_with(own)));
    paths.sort();
    // Leave out cases with membership changes: a variant would give the nodes other ids than those that the case's
    // commands name. Leave out cases with shards too: a variant adds requests and faults that are drawn for one
    // cluster, such as a flush that the oracles of shards don't know of.
    let is_unsuitable = |case: &Case| case.changes_members() || case.shards.is_some();
    let cases = paths.iter().map(|path| read(path));
    cases.filter(|case| !case.as_ref().is_ok_and(is_unsuitable)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_case_of_a_planted_bug_is_left_out() {
        let mutant = Mutant::NoResend;
        let own = read(&folder().join(format!("{}.json", mutant.name()))).expect("a kept case");
        let (all, others) = (all_but(None).expect("cases"), all_but(Some(mutant)).expect("cases"));
        assert!(all.contains(&own) && !others.contains(&own));
        assert_eq!(all.len(), others.len() + 1);
    }
}
