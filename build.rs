//! Puts the commit into the program for `--version`: from the variable `QUORATE_COMMIT`, else from git. Without
//! both the commit is unknown.

use std::{env, path::Path, process::Command};

const VARIABLE: &str = "QUORATE_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    // A change of these links the program anew anyway, and no library has this script. A new commit
    // alone rebuilds it only for a release.
    println!("cargo::rerun-if-changed=src");
    println!("cargo::rerun-if-changed=Cargo.toml");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&log).exists()
    {
        println!("cargo::rerun-if-changed={log}");
    }
    let given = env::var(VARIABLE).ok().filter(|commit| !commit.trim().is_empty());
    let commit = given.or_else(|| git(&["describe", "--always", "--dirty", "--exclude=*"]));
    let commit = commit
        .map_or_else(|| "of an unknown commit".to_owned(), |commit| format!("commit {commit}"));
    println!("cargo::rustc-env=QUORATE_BUILT_FROM={commit}");
}

/// The output of git for this folder, not for a repository around it.
fn git(arguments: &[&str]) -> Option<String> {
    if !Path::new(".git").exists() {
        return None;
    }
    let here = ["--git-dir=.git", "--work-tree=."];
    let output = Command::new("git").args(here).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned()).filter(|text| output.status.success() && !text.is_empty())
}
