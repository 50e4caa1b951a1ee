//! Within a crate, imports go in one direction: between files, and between top-level modules with all their files.
//! A parent and its child count like any two files.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    exceptions::{self, FILE_CYCLES, FOLDER_CYCLES},
    modules::{Files, Module, crates, example, imports_of},
};

const ADVICE: &str = "Break the cycle: move what both sides need into a module of its own.";
/// The depth at which each file is a node of the import graph.
const FILES: usize = usize::MAX;
/// The depth at which each top-level module is one node.
const FOLDERS: usize = 1;

#[test]
fn folders_form_no_cycle() {
    let mut found = BTreeMap::new();
    for (root, files) in crates() {
        for cycle in cycles(&files, FOLDERS) {
            println!("{root}: {}", names(&cycle));
            *found.entry(root.clone()).or_default() += cycle.len();
        }
    }
    exceptions::check(&found, FOLDER_CYCLES, ADVICE);
}

#[test]
fn files_form_no_cycle() {
    let mut found = BTreeMap::new();
    for (root, files) in crates() {
        for cycle in cycles(&files, FILES) {
            println!("{root}: {}", names(&cycle));
            let folders: BTreeSet<Option<&String>> =
                cycle.iter().map(|module| module.first()).collect();
            let name = match folders.first() {
                Some(Some(folder)) if folders.len() == 1 => format!("{root}/{folder}"),
                _ => root.clone(),
            };
            *found.entry(name).or_default() += cycle.len();
        }
    }
    exceptions::check(&found, FILE_CYCLES, ADVICE);
}

fn names(cycle: &BTreeSet<Module>) -> String {
    cycle.iter().map(|module| module.join("/")).collect::<Vec<_>>().join(", ")
}

/// Returns the sets of modules in which each reaches all the others. A module that is deeper than `depth` counts as
/// part of its ancestor.
fn cycles(files: &Files, depth: usize) -> BTreeSet<BTreeSet<Module>> {
    let ancestor = |module: &Module| -> Module { module.iter().take(depth).cloned().collect() };
    let mut imports: BTreeMap<Module, BTreeSet<Module>> = BTreeMap::new();
    for module in files.keys() {
        let (own, used) = (ancestor(module), imports_of(files, module));
        let others = used.iter().map(ancestor).filter(|other| *other != own);
        imports.entry(own.clone()).or_default().extend(others);
    }
    let reached_from = |start| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(module) = open.pop() {
            open.extend(imports[module].iter().filter(|used| reached.insert(*used)));
        }
        reached
    };
    let reach: BTreeMap<_, _> =
        imports.keys().map(|module| (module, reached_from(module))).collect();
    let cycle_of = |module: &Module| -> BTreeSet<Module> {
        let mutual = reach[module].iter().filter(|other| reach[**other].contains(module));
        mutual.map(|other| (*other).clone()).collect()
    };
    imports.keys().map(cycle_of).filter(|cycle| !cycle.is_empty()).collect()
}

fn sizes(files: &[(&str, &str)], depth: usize) -> Vec<usize> {
    cycles(&example(files), depth).iter().map(BTreeSet::len).collect()
}

#[test]
fn each_kind_of_cycle_between_files_is_found() {
    let sizes = |files: &[(&str, &str)]| sizes(files, FILES);
    let (a, b) = (("a.rs", "use crate::{b::{self, B}, c};"), ("b.rs", "fn f() { super::a::g() }"));
    assert_eq!(sizes(&[a, b, ("c.rs", "")]), [2], "siblings");
    let child = ("a/b.rs", "use super::A;");
    assert_eq!(sizes(&[("a/mod.rs", "use b::B;"), child]), [2], "a parent and its child");
    assert_eq!(sizes(&[("a/mod.rs", "pub use b::B;"), child]), [0; 0], "a re-export");
    let namesake = ("a/mod.rs", "use other::{\n    b::B,\n};");
    assert_eq!(sizes(&[namesake, child]), [0; 0], "another module with the child's name");
    let root = ("lib.rs", "pub use crate::{\n    a::A,\n    b::B,\n};");
    let (a, b) = (("a.rs", "use crate::B;"), ("b.rs", "use crate::A;"));
    assert_eq!(sizes(&[root, a, b]), [2], "through re-exports");
    assert_eq!(sizes(&[root, a, ("b.rs", "// See [`crate::A`].")]), [0; 0], "a comment");
}

#[test]
fn a_cycle_between_folders_is_found_without_one_between_files() {
    let files = [
        ("a/x.rs", "use crate::b::y::Y;"),
        ("b/y.rs", ""),
        ("b/z.rs", "use crate::a::w::W;"),
        ("a/w.rs", ""),
    ];
    assert_eq!(sizes(&files, FILES), [0; 0]);
    assert_eq!(sizes(&files, FOLDERS), [2]);
    let inside = [("a/x.rs", "use super::y::Y;"), ("a/y.rs", "use super::x::X;")];
    assert_eq!(sizes(&inside, FOLDERS), [0; 0], "a cycle inside one folder");
}
