//! The methods of a type are in few files. A type that needs more has several jobs, and its state should be split.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    exceptions::{self, SCATTERED_TYPES},
    modules::{Files, Module, crates, definer_of_type, example, leading_name},
};

/// Maximum number of files with inherent `impl` blocks of one type.
const FILES_MAX: usize = 3;

#[test]
fn no_type_is_scattered() {
    let mut found = BTreeMap::new();
    for (root, files) in crates() {
        for (name, count) in scattered(&files) {
            *found.entry(format!("{root}: {name}")).or_default() += count;
        }
    }
    exceptions::check(&found, SCATTERED_TYPES, "Gather the methods, or split the type.");
}

/// Returns the name of each type with methods in too many files, and the number of those files.
fn scattered(files: &Files) -> Vec<(String, usize)> {
    let mut homes: BTreeMap<(String, Option<Module>), BTreeSet<&Module>> = BTreeMap::new();
    for (module, code) in files {
        for name in inherent_impls(code) {
            let definer = definer_of_type(files, module, &name);
            homes.entry((name, definer)).or_default().insert(module);
        }
    }
    let counts = homes.into_iter().map(|((name, _), modules)| (name, modules.len()));
    counts.filter(|(_, count)| *count > FILES_MAX).collect()
}

/// Returns the name of the type of each `impl` block that does not implement a trait.
fn inherent_impls(code: &str) -> Vec<String> {
    let code = format!("\n{code}");
    let headers = code.split("\nimpl").skip(1).filter_map(|rest| rest.split('{').next());
    let name = |header: &str| {
        let (mut depth, mut outside) = (0, String::new());
        for c in header.replace("->", "").chars() {
            match c {
                '<' => depth += 1,
                '>' => depth -= 1,
                _ if depth == 0 => outside.push(c),
                _ => {}
            }
        }
        let words: Vec<&str> =
            outside.split_whitespace().take_while(|word| *word != "where").collect();
        let [path] = words[..] else { return None };
        path.rsplit("::").next().map(leading_name)
    };
    headers.filter_map(name).collect()
}

#[test]
fn a_scattered_type_is_found() {
    let a = ("a.rs", "pub struct A<T>(T);\nimpl<T> A<T> {}\nimpl A<u8> {}");
    let b = ("b.rs", "use crate::a::A;\nimpl<F: Fn() -> u8> A<F>\nwhere\n    F: Copy,\n{}");
    let c = ("c.rs", "impl super::a::A<()> {}");
    let with = |code| scattered(&example(&[a, b, c, ("d.rs", code)]));
    assert_eq!(with("use crate::a::A;\nimpl A<u16> {}"), [("A".to_owned(), 4)]);
    assert_eq!(with("use crate::a::A;\nimpl Drop for A<u16> {}"), [], "a trait");
    assert_eq!(with("struct A;\nimpl A {}"), [], "another type of that name");
}
