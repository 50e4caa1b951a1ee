//! Checks of the whole command line that need its definition.

use super::*;

#[test]
fn every_subcommand_is_in_exactly_one_group() {
    let mut grouped =
        Vec::from_iter(help::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
    assert_eq!(grouped[0], "demo");
    let command = command_line();
    let mut all = Vec::from_iter(command.get_subcommands().map(clap::Command::get_name));
    grouped.sort_unstable();
    all.sort_unstable();
    assert_eq!(grouped, all, "in help::GROUPS, and in the command line");
}

#[test]
fn a_word_that_is_no_host_is_explained() {
    let explain = |line: &str, failure: fn(String) -> Failure| {
        let words = Vec::from_iter(line.split(' ').map(OsString::from));
        let command = command_line();
        let tool = command.find_subcommand(&words[0]).expect("a subcommand");
        let is_unknown_host = |name: &str| !["redis", "shop"].contains(&name);
        mistyped::explain(&failure(String::new()), tool, &words, is_unknown_host)
    };
    let [remote, usage]: [fn(String) -> Failure; 2] = [Failure::Remote, Failure::Usage];
    for (line, failure, code, expected) in [
        ("members stpo", remote, 2, "nor a known host; did you mean stop?"),
        ("members LIST", remote, 2, "did you mean list?"),
        ("shards --json rebalance", remote, 2, "did you mean balance?"),
        ("members show", remote, 2, "nor a known host"),
        ("members everything", remote, 1, "nor a known host; the actions are list, add, remove"),
        ("members delete 3", usage, 2, "\"delete\" is neither an action of members nor"),
        ("top keys", remote, 1, "no host named \"keys\" was found; see quorate top --help"),
    ] {
        let explained = explain(line, failure).expect(line);
        assert!(explained.to_string().contains(expected), "{line}: {explained}");
        assert_eq!(explained.exit_code(), code.into(), "{line}");
    }
    for line in
        ["members shop", "status redis", "members db1", "members stpo:9000", "members a stop"]
    {
        assert!(explain(line, remote).is_none(), "{line}");
    }
    assert!(explain("members redis --no-such-flag", usage).is_none());
}
