//! Within a crate, files import each other in one direction. A parent and its child count like any two
//! files. A re-export is no import: whoever uses the name imports the file that defines it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{sources, without_tests};

/// The cycles that exist, each by its first module and its number of files. Most are one type whose methods
/// are spread over several files. The list may only get shorter, and its numbers smaller.
const CYCLES: &[(&str, usize)] = &[
    ("sim/harness/cluster", 2),
    ("sim/src/case/draw/members", 2),
    ("sim/src/case/faults", 2),
    ("sim/src/dialect", 4),
    ("sim/src/event_sim", 14),
    ("sim/src/oracle", 6),
    ("sim/src/page", 3),
    ("src/data/lua", 10),
    ("src/node/conn", 9),
    ("src/node/recovery", 3),
];

/// The path of a module from the root of its crate.
type Module = Vec<String>;
type Files = BTreeMap<Module, String>;

#[test]
fn imports_make_no_new_cycle() {
    let all = sources(&["src", "sim"]);
    let libraries = all.iter().filter(|(path, _)| path.ends_with("lib.rs"));
    let mut crates: Vec<(&Path, &str)> =
        libraries.filter_map(|(path, _)| Some((path.parent()?, ""))).collect();
    crates.extend([(Path::new("src"), "cli"), (Path::new("sim/model/src"), "")]);
    let mut found = Vec::new();
    for (root, part) in crates {
        let own = all.iter().filter(|(path, _)| path.starts_with(root.join(part)));
        let files = own.map(|(path, text)| (module_of(root, path), code_of(without_tests(text))));
        let files: Files = files
            .filter(|(module, _)| !module.iter().any(|part| part.ends_with("tests")))
            .collect();
        for cycle in cycles(&files) {
            let names: Vec<String> = cycle.iter().map(|module| module.join("/")).collect();
            println!("{}: {}", root.display(), names.join(", "));
            found.push((format!("{}/{}", root.display(), names[0]), cycle.len()));
        }
    }
    found.sort();
    let found: Vec<(&str, usize)> = found.iter().map(|(first, size)| (&first[..], *size)).collect();
    assert_eq!(found, CYCLES, "break a cycle that is new or has grown; list one that has shrunk");
}

fn module_of(root: &Path, file: &Path) -> Module {
    let path = file.strip_prefix(root).expect("below the root").with_extension("");
    let parts = path.iter().map(|part| part.to_string_lossy().into_owned());
    parts.filter(|part| !["mod", "lib"].contains(&part.as_str())).collect()
}

fn code_of(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// The sets of files in which each reaches each other one.
fn cycles(files: &Files) -> BTreeSet<BTreeSet<Module>> {
    let imports: BTreeMap<&Module, BTreeSet<Module>> =
        files.keys().map(|module| (module, imports_of(files, module))).collect();
    let reached_from = |start| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(module) = open.pop() {
            open.extend(imports[module].iter().filter(|used| reached.insert(*used)));
        }
        reached
    };
    let reach: BTreeMap<_, _> = files.keys().map(|module| (module, reached_from(module))).collect();
    let cycle_of = |module: &Module| -> BTreeSet<Module> {
        let mutual = reach[module].iter().filter(|other| reach[**other].contains(module));
        mutual.map(|other| (*other).clone()).collect()
    };
    files.keys().map(cycle_of).filter(|cycle| !cycle.is_empty()).collect()
}

fn imports_of(files: &Files, module: &Module) -> BTreeSet<Module> {
    let (_, code) = split_exports(&files[module]);
    let used = named_in(files, module, &code).into_iter().filter_map(|path| definer(files, path));
    used.filter(|used| used != module).collect()
}

/// The re-exports of a file, and the rest of it.
fn split_exports(code: &str) -> (String, String) {
    let (mut exports, mut rest, mut is_export) = (String::new(), String::new(), false);
    for line in code.split_inclusive('\n') {
        is_export |= line.starts_with("pub") && line.split(' ').nth(1) == Some("use");
        if is_export { &mut exports } else { &mut rest }.push_str(line);
        is_export &= !line.ends_with(";\n");
    }
    (exports, rest)
}

/// The paths into the crate that a part of a module names, from the root of the crate.
fn named_in(files: &Files, module: &Module, code: &str) -> Vec<Module> {
    let children = files.keys().filter_map(|other| other.split_last());
    let children = children.filter(|(_, parent)| parent == module).map(|(name, _)| &name[..]);
    let starts: Vec<&str> = children.chain(["crate", "self", "super"]).collect();
    paths_in(code, &starts).iter().map(|path| resolve(module, path)).collect()
}

/// The file that defines what a path leads to.
fn definer(files: &Files, mut path: Module) -> Option<Module> {
    let mut name = None;
    while !files.contains_key(&path) {
        name = Some(path.pop()?);
    }
    let exports = named_in(files, &path, &split_exports(&files[&path]).0);
    match exports.into_iter().find(|export| export.last() == name.as_ref()) {
        Some(export) => definer(files, export),
        None => Some(path),
    }
}

/// Every path that begins with one of `starts`, with the items of braced imports apart.
fn paths_in(code: &str, starts: &[&str]) -> Vec<Vec<String>> {
    fn read(rest: &str, before: &[String], found: &mut Vec<Vec<String>>) -> usize {
        let (mut path, mut at) = (before.to_vec(), 0);
        loop {
            let name = leading_name(&rest[at..]);
            at += name.len();
            path.push(name);
            if !rest[at..].starts_with("::") {
                break;
            }
            at += 2;
            if rest[at..].starts_with('{') {
                at += 1;
                loop {
                    at += rest[at..].len() - rest[at..].trim_start_matches([',', ' ', '\n']).len();
                    if rest[at..].starts_with('}') || at >= rest.len() {
                        return at + 1;
                    }
                    let step = read(&rest[at..], &path, found);
                    // Something else than a name, as in a macro.
                    at += step.max(1);
                }
            }
        }
        found.push(path);
        at
    }
    let mut found = Vec::new();
    for start in starts {
        for (at, _) in code.match_indices(&format!("{start}::")) {
            let before = code[..at].chars().next_back();
            let is_visibility = code[..at].ends_with("(in ");
            if !is_visibility && before.is_none_or(|c| !c.is_alphanumeric() && !"_:$.".contains(c))
            {
                read(&code[at..], &[], &mut found);
            }
        }
    }
    found
}

fn leading_name(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

fn resolve(module: &[String], path: &[String]) -> Module {
    let ups = path.iter().take_while(|part| *part == "super").count();
    let from = if path[0] == "crate" { &[] } else { &module[..module.len().saturating_sub(ups)] };
    let rest = path.iter().filter(|part| !["crate", "self", "super"].contains(&part.as_str()));
    from.iter().chain(rest).cloned().collect()
}

#[test]
fn each_kind_of_cycle_is_found() {
    let sizes = |files: &[(&str, &str)]| {
        let file = |(path, code): &(&str, &str)| {
            (module_of(Path::new(""), Path::new(path)), code_of(code))
        };
        cycles(&files.iter().map(file).collect()).iter().map(BTreeSet::len).collect::<Vec<_>>()
    };
    let (a, b) = (("a.rs", "use crate::{b::{self, B}, c};"), ("b.rs", "fn f() { super::a::g() }"));
    assert_eq!(sizes(&[a, b, ("c.rs", "")]), [2], "siblings");
    let child = ("a/b.rs", "use super::A;");
    assert_eq!(sizes(&[("a/mod.rs", "use b::B;"), child]), [2], "a parent and its child");
    assert_eq!(sizes(&[("a/mod.rs", "pub use b::B;"), child]), [0; 0], "a re-export");
    let root = ("lib.rs", "pub use crate::{\n    a::A,\n    b::B,\n};");
    let (a, b) = (("a.rs", "use crate::B;"), ("b.rs", "use crate::A;"));
    assert_eq!(sizes(&[root, a, b]), [2], "through re-exports");
    assert_eq!(sizes(&[root, a, ("b.rs", "// See [`crate::A`].")]), [0; 0], "a comment");
}
