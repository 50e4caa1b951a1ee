//! Data in which the numbers 1 and 2 have selected the levels, at real nodes.

use serde_json::Value;

use super::{
    common::{Nodes, quorate, run_with_input, wait_for},
    formats::fixture,
};

fn advice(nodes: &Nodes) -> Option<String> {
    let status: Value = serde_json::from_str(&nodes.client(0).ask("STATUSJSON")).expect("JSON");
    let mut problems = status["problems"].as_array().expect("a list").iter();
    let problem = problems.find(|problem| problem["name"] == "old_database_numbers")?;
    Some(problem["text"].as_str()?.to_owned())
}

fn keys(nodes: &Nodes, db: &str) -> String {
    let mut client = nodes.client(1);
    assert_eq!(client.ask(&format!("SELECT {db}")), "OK");
    client.ask("DBSIZE")
}

/// The backup has one key at each level.
#[test]
fn the_advice_of_the_status_opens_the_numbers_with_their_keys() {
    let mut nodes = Nodes::prepare(3, &[]);
    let data = nodes.directory(0).display().to_string();
    assert_eq!(quorate(&["restore", &fixture("backup/format-3"), "--data", &data]).code, Some(0));
    nodes.start_all();
    nodes.client(0).wait_for("GET missing", "Not Found");

    let mut client = nodes.client(0);
    for request in ["SELECT 1", "SET stray 1"] {
        assert!(client.ask(request).starts_with("ERR databases 1 and 2 are closed"), "{request}");
    }

    let text = wait_for("the problem", || advice(&nodes));
    let (_, steps) = text.split_once(", and run: ").expect("commands");
    let (commands, _) = steps.split_once(". Then check").expect("a last step");
    let commands = commands.replace("quorate ", concat!(env!("CARGO_BIN_EXE_quorate"), " "));
    let folder = nodes.data.path().display();
    run_with_input("sh", &["-c", &format!("cd {folder} && {commands}")], b"");

    assert_eq!(advice(&nodes), None);
    for (db, level) in [("1", "quorum"), ("2", "eventual")] {
        assert_eq!([keys(&nodes, db), keys(&nodes, level)], ["1", "1"]);
    }
}
