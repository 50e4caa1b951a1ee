//! Only the driver and the tools use the operating system, and what differs between systems is in one folder.

use std::path::Path;

use super::{
    modules::{code_of, paths_in},
    product::product,
    report,
};

/// The folders of `src` that may use the operating system.
const WITH_IO: [&str; 5] = ["cli", "main.rs", "server/os", "server/s3", "tools"];

/// The modules that work on a `Read` or `Write` that is handed in.
const STREAMS: [&str; 2] = ["log/backup.rs", "/rdb"];

/// What the other folders may not use, and what to use instead.
const AMBIENT: &[(&str, &str)] = &[
    ("std::fs", "bytes handed in by the driver"),
    ("std::thread", "the one thread of the driver"),
    ("std::env", "a field of the config"),
    ("std::process", "an action for the driver"),
    ("std::io", "bytes handed in and out"),
    ("std::time", "base::time, handed in"),
    ("std::collections::HashMap", "a BTreeMap, or hashbrown's HashTable with an explicit seed"),
    ("std::collections::HashSet", "a BTreeSet"),
    ("RandomState", "an explicit seed"),
    ("TcpStream", "a LinkId"),
    ("mio::", "node::turn::Transport"),
    ("SysRng", "a seed in the config"),
    ("SystemTime", "base::time::Now"),
    ("println!", "tracing"),
    ("eprintln!", "tracing"),
];

/// The folder for what differs between operating systems, and the words that may occur only there.
const SYSTEM: &str = "src/server/os/system";
const SYSTEM_WORDS: [&str; 5] = ["target_os", "target_vendor", "cfg(unix)", "\"/proc/", "\"/sys/"];

#[test]
fn only_the_driver_and_the_tools_use_the_operating_system() {
    report(&product("src").flat_map(|(path, text)| ambient_uses(path, text)).collect::<Vec<_>>());
}

/// The type check for macOS can't find a path that exists only on Linux.
#[test]
fn what_differs_between_systems_is_in_one_place() {
    report(&product("src").flat_map(|(path, text)| system_words(path, text)).collect::<Vec<_>>());
}

fn ambient_uses(path: &Path, text: &str) -> Vec<String> {
    if WITH_IO.iter().any(|folder| path.starts_with(Path::new("src").join(folder))) {
        return Vec::new();
    }
    let mut code = code_of(text);
    // An import with braces does not spell out its paths.
    code.extend(paths_in(&code, &["std"]).iter().map(|path| path.join("::") + "\n"));
    let has_streams = STREAMS.iter().any(|name| path.to_string_lossy().contains(name));
    let is_handed_in = |word: &str| has_streams && word == "std::io";
    let used = AMBIENT.iter().filter(|(word, _)| code.contains(word) && !is_handed_in(word));
    used.map(|(word, instead)| format!("{}: {word}; use {instead}", path.display())).collect()
}

fn system_words(path: &Path, text: &str) -> Vec<String> {
    let lines = text.lines().enumerate().filter(|_| !path.starts_with(SYSTEM));
    let complaint = |(index, line): (usize, &str)| {
        let word = SYSTEM_WORDS.iter().find(|word| line.contains(**word))?;
        Some(format!("{}:{}: {word} belongs in {SYSTEM}", path.display(), index + 1))
    };
    lines.filter_map(complaint).collect()
}

#[test]
fn a_use_of_the_operating_system_is_found_only_where_it_is_forbidden() {
    let uses = |path, text| ambient_uses(Path::new(path), text).len();
    assert_eq!(uses("src/base/a.rs", "fn f() { std::fs::read(a) }"), 1);
    assert_eq!(uses("src/base/a.rs", "use std::{\n    collections::{HashMap},\n    fs,\n};"), 2);
    assert_eq!(uses("src/base/a.rs", "// No std::fs.\nuse base::{time};\nuse std::{fmt};"), 0);
    assert_eq!(uses("src/tools/a.rs", "use std::fs;"), 0);
    assert_eq!(uses("src/redis/rdb/a.rs", "use std::{fs, io};"), 1);
}

#[test]
fn a_word_of_one_system_is_found_only_outside_its_folder() {
    let words = |path| system_words(Path::new(path), "#[cfg(unix)]\nfn f() {}").len();
    assert_eq!(words("src/server/os/a.rs"), 1);
    assert_eq!(words("src/server/os/system/a.rs"), 0);
}
