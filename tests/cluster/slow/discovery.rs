//! Nodes that have one list for `--peers` and `--join`, as the pods of a StatefulSet do.

use std::fs;

use os::tls::Secret;

use crate::{
    common::{Client, answers, private_file, quorate, wait_for_strong, wait_until},
    fleet::{Fleet, change, id_of, members, name, names, wait_for_members},
    traffic::Traffic,
};

fn start(fleet: &mut Fleet, ports: &[u16], list: &[u16]) {
    for port in ports {
        fleet.start(*port, &["--peers", &names(list), "--join", &names(list)]);
    }
}

fn set(wanted: &[u16]) {
    change(wanted[0], &format!("set {} --wait", names(wanted)));
}

fn page(port: u16, path: &str) -> Option<String> {
    Client::try_connect(port)?
        .try_ask(&format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r"))
        .ok()
}

/// Waits until a node says that it waits for this reason, and checks its probes.
fn wait_for_reason(port: u16, reason: &str) {
    let ping = || Client::try_connect(port)?.try_ask("PING").ok();
    wait_until(reason, || ping().is_some_and(|reply| reply.contains(reason)));
    assert!(page(port, "/healthz").expect("a page").contains("200"));
    assert!(page(port, "/readyz").expect("a page").contains("503"));
}

fn wait_for_status(port: u16, text: &str) {
    wait_until(text, || quorate(&["status", &name(port)]).stdout.contains(text));
}

#[test]
fn a_cluster_grows_and_shrinks_without_errors_and_removed_nodes_return() {
    let folder = tempfile::tempdir().unwrap();
    let secret = private_file(folder.path(), "secret", &Secret::random().unwrap().text());
    let mut fleet = Fleet::found(0, &["--secret-file", &secret, "--suspect-timeout", "3000"]);
    let all = fleet.ports[..5].to_vec();
    start(&mut fleet, &all[..3], &all[..3]);
    wait_for_members(&all[..3]);
    all[..3].iter().for_each(|port| wait_for_strong(*port));
    let traffic = Traffic::start(&all[..3]);
    set(&all);
    start(&mut fleet, &all[3..], &all);
    wait_for_members(&all);

    set(&all[..3]);
    all[3..].iter().for_each(|port| wait_for_reason(*port, "idles"));
    fleet.running[&all[4]].signal("TERM");
    assert_eq!(fleet.wait_for_exit(all[4]), Some(0));
    fleet.wipe(all[4]);
    fleet.restart(all[4]);
    wait_for_reason(all[4], "idles");

    let before = fleet.directory(all[3]).join("removed");
    fs::create_dir(&before).expect("it is the first removal");
    fs::write(before.join("log"), "of an earlier removal").expect("it is ours");
    set(&all);
    wait_for_members(&all);
    assert_eq!(id_of(all[3], all[0]), 5);
    for written in &traffic.verify(&all)[..2] {
        assert_eq!(written.failures, [""; 0]);
    }
    assert!(fleet.directory(all[3]).join("removed-1/log").exists());
    let (earlier, file) = (fleet.directory(all[3]).join("removed"), folder.path().join("backup"));
    let saved = quorate(&["backup".as_ref(), earlier.as_os_str(), file.as_os_str()]);
    assert_eq!(saved.code, Some(0), "{}", saved.stderr);
}

#[test]
fn a_majority_with_empty_disks_and_an_old_list_waits_for_a_rescue() {
    let mut fleet = Fleet::found(3, &[]);
    let all = fleet.ports[..5].to_vec();
    // Without --join the fourth node is refused, which must not spoil its directory.
    fleet.start(all[3], &["--peers", &names(&all[..3])]);
    wait_until("a refusal", || fleet.running[&all[3]].logged().contains("refused this node"));
    start(&mut fleet, &all[3..], &all[..3]);
    wait_for_members(&all);
    let mut client = Client::connect(all[4]);
    client.wait_for("SET name john", "OK");

    all[..3].iter().for_each(|port| fleet.wipe(*port));
    start(&mut fleet, &all[..3], &all[..3]);
    wait_for_status(all[4], "quorate members rescue");
    wait_until("a warning", || members(all[4], "rescue").stderr.contains("CAN LOSE"));
    (0..2).for_each(|_| change(all[4], "rescue --accept-loss --wait"));
    wait_for_members(&all);
    Client::connect(all[0]).wait_for("GET name", "john");
}

#[test]
fn a_member_that_is_down_stays_and_the_status_warns() {
    let mut fleet = Fleet::found(1, &[]);
    let all = fleet.ports[..3].to_vec();
    set(&all);
    start(&mut fleet, &all, &all);
    wait_for_members(&all);
    fleet.wipe(all[2]);
    wait_for_status(all[0], "there is an outage");
    let two = names(&all[..2]);
    wait_until("a refusal", || members(all[0], &format!("set {two}")).code == Some(2));
    assert_eq!(members(all[0], &format!("set {two} --previous {two}")).code, Some(0));
    fleet.restart(all[2]);
    wait_for_members(&all);
    assert_eq!(id_of(all[2], all[0]), 2);
}

#[test]
fn founders_wait_until_all_are_there_and_have_the_same_list() {
    let (mut fleet, folder) = (Fleet::found(0, &[]), tempfile::tempdir().unwrap());
    let (all, file) = (fleet.ports[..3].to_vec(), folder.path().join("quorate.toml"));
    let write = |list: &[u16]| {
        let (list, next) =
            (Vec::from_iter(list.iter().map(|port| name(*port))), folder.path().join("next"));
        fs::write(&next, format!("peers = {list:?}\njoin = {list:?}\n")).unwrap();
        fs::rename(next, &file).unwrap();
    };
    start(&mut fleet, &all[..1], &all[..2]);
    wait_for_reason(all[0], "does not answer");
    write(&all);
    fleet.start(all[1], &["--config", file.to_str().unwrap()]);
    wait_for_reason(all[0], "has another list");
    write(&all[..2]);
    wait_for_members(&all[..2]);
}

#[test]
fn a_removed_directory_prevents_a_founding_but_joins_a_later_cluster() {
    let mut fleet = Fleet::found(0, &[]);
    let all = fleet.ports[..2].to_vec();
    start(&mut fleet, &all[..1], &all[..1]);
    start(&mut fleet, &all[1..], &all);
    wait_for_members(&all);
    Client::connect(all[1]).wait_for("SET old 1", "OK");
    set(&all[..1]);
    wait_for_reason(all[1], "idles");
    fleet.wipe(all[0]);
    start(&mut fleet, &all, &all);
    wait_for_reason(all[0], "data of a removed member");
    start(&mut fleet, &all[..1], &all[..1]);
    set(&all);
    wait_for_members(&all);
    Client::connect(all[1]).wait_for("EXISTS old", "0");
}

#[test]
fn empty_founders_restore_the_archive() {
    let archive = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::found(3, &["--archive", archive.path().to_str().unwrap()]);
    let (all, list) = (fleet.ports[..3].to_vec(), names(&fleet.ports[..3]));
    for (round, joins) in [false, true].into_iter().enumerate() {
        let mut client = Client::connect(all[0]);
        client.wait_for(&format!("SET round {round}"), "OK");
        for port in &all {
            fleet.running[port].signal("TERM");
            assert_eq!(fleet.wait_for_exit(*port), Some(0));
            fleet.wipe(*port);
        }
        for port in &all {
            let mut flags = vec!["--peers", &list];
            if joins {
                flags.extend(["--join", &list]);
            }
            fleet.start(*port, &flags);
        }
        wait_until("a node that answers", || answers(all[0]));
        wait_for_members(&all);
        Client::connect(all[0]).wait_for("GET round", &round.to_string());
    }
}
