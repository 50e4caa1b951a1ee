//! Nodes that start with the wrong directory: one of another cluster, an older copy, or a clone.

use std::{fs, path::Path, process::Command};

use crate::{
    common::{Client, answers, quorate, wait_for, wait_for_strong, wait_until},
    damage::flip,
    directory::files,
    fleet::{Fleet, change, name, names, wait_for_members},
};

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("there is cp");
    assert!(copied.success());
}

fn stop(fleet: &mut Fleet, port: u16) {
    fleet.running[&port].signal("TERM");
    assert_eq!(fleet.wait_for_exit(port), Some(0));
}

fn client(port: u16, db: u8) -> Client {
    wait_until("a node that answers", || answers(port));
    let mut client = Client::connect(port);
    client.wait_for(&format!("SELECT {}", harness::select_number(db)), "OK");
    client
}

fn info(port: u16, field: &str) -> Option<String> {
    let info = Client::connect(port).info("everything");
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.map(|value| value.trim().to_owned())
}

/// Waits until a node reports that it is fenced (`displaced`). It then serves no database, and is not ready.
fn wait_until_fenced(fleet: &Fleet, port: u16, words: &[&str]) {
    let said = wait_for("a displaced node", || {
        let log = fleet.running[&port].logged();
        log.lines().find(|line| line.contains("this node serves no data")).map(str::to_owned)
    });
    assert!(words.iter().all(|words| said.contains(words)), "{said}");
    for request in ["GET k", "SET lock second NX", "DBSIZE"] {
        for db in 0..3 {
            let reply = client(port, db).ask(request);
            assert!(
                reply.contains("NOREPLICAS this node may not have the data"),
                "{request}: {reply}"
            );
        }
    }
    let mut page = Client::connect(port);
    assert!(page.ask("GET /readyz HTTP/1.1\r\n\r").contains("503"));
}

/// Gives a member the directory that it had in an earlier cluster at the same addresses.
fn mix_in_an_earlier_cluster(grows: bool) {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, d, ..] = fleet.ports[..] else { unreachable!() };
    (0..3).for_each(|db| client(c, db).wait_for("SET k earlier", "OK"));
    assert_eq!(client(c, 0).ask("ACL SETUSER ghost on >pw +@all ~*"), "OK");
    let earlier = info(c, "cluster_identity").expect("it has formed");
    stop(&mut fleet, c);
    fs::rename(fleet.directory(c), fleet.directory(0)).expect("it is ours");
    [a, b].into_iter().for_each(|port| fleet.wipe(port));
    [a, b, c].into_iter().for_each(|port| fleet.restart(port));
    wait_for_members(&[a, b, c]);
    if grows {
        fleet.join(d, &[a]);
        wait_for_members(&[a, b, c, d]);
    }
    let running = info(a, "cluster_identity").expect("it has formed");
    assert!(running != earlier && info(b, "cluster_identity").as_ref() == Some(&running));

    fleet.wipe(c);
    fs::rename(fleet.directory(0), fleet.directory(c)).expect("it is ours");
    fleet.restart(c);
    wait_until_fenced(&fleet, c, &[&earlier, &running, "--join"]);
    wait_until("a refusal", || {
        fleet.running[&a].logged().contains(&format!("data of cluster {earlier}"))
    });
    (0..3).for_each(|db| client(a, db).wait_for("GET k", "Not Found"));
    assert!(!client(a, 0).ask("AUTH ghost pw").contains("OK"));
    let verified = quorate(&["verify", &fleet.directory(c).display().to_string()]).stdout;
    assert!(verified.contains(&earlier), "{verified}");

    fleet.join(c, &[a]);
    wait_until("a node that answers", || answers(c));
    wait_for_strong(c);
    assert_eq!(info(c, "cluster_identity"), Some(running));
}

#[test]
fn a_directory_of_an_earlier_cluster_is_refused_although_its_first_frame_is_damaged() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, ..] = fleet.ports[..] else { unreachable!() };
    (0..3).for_each(|db| client(c, db).wait_for("SET k earlier", "OK"));
    assert_eq!(client(c, 0).ask("SAVE"), "OK");
    stop(&mut fleet, c);
    flip(&files(&fleet.directory(c), "checkpoint-")[0]);
    // A repair would find the record of the cluster in the history.
    for file in files(&fleet.directory(c), "old-") {
        fs::remove_file(file).expect("it is ours");
    }
    fs::rename(fleet.directory(c), fleet.directory(0)).expect("it is ours");
    [a, b].into_iter().for_each(|port| fleet.wipe(port));
    [a, b, c].into_iter().for_each(|port| fleet.restart(port));
    wait_for_members(&[a, b, c]);
    let running = wait_for("a cluster", || info(a, "cluster_identity"));

    fleet.wipe(c);
    fs::rename(fleet.directory(0), fleet.directory(c)).expect("it is ours");
    for _ in 0..2 {
        fleet.restart(c);
        let said = "this node serves no data: its data directory is of a cluster that formed";
        wait_until("a displaced node", || fleet.running[&c].logged().contains(said));
        stop(&mut fleet, c);
    }
    (0..3).for_each(|db| client(a, db).wait_for("GET k", "Not Found"));
    let verified = quorate(&["verify", &fleet.directory(c).display().to_string()]).stdout;
    assert!(verified.contains("data is missing") && !verified.contains(&running), "{verified}");
    assert_eq!(files(&fleet.directory(c), "checkpoint-").len(), 2, "the damaged one is kept");
}

#[test]
fn a_directory_of_an_earlier_cluster_is_refused() {
    mix_in_an_earlier_cluster(false);
}

#[test]
fn a_directory_of_an_earlier_cluster_is_refused_after_the_members_have_changed() {
    mix_in_an_earlier_cluster(true);
}

#[test]
fn a_founder_that_lost_its_disk_is_no_second_cluster() {
    let mut fleet = Fleet::found(1, &[]);
    let [a, b, c, ..] = fleet.ports[..] else { unreachable!() };
    [b, c].into_iter().for_each(|port| fleet.join(port, &[a]));
    wait_for_members(&[a, b, c]);
    client(a, 0).wait_for("SET lock first", "OK");
    fleet.kill(c);
    for own_name in [name(a), format!("127.0.0.1:{a}")] {
        fleet.wipe(a);
        fleet.start(a, &["--advertise", &own_name]);
        wait_until_fenced(&fleet, a, &[&format!("--join {}", name(b))]);
    }
    fleet.restart(c);
    fleet.join(a, &[b]);
    client(a, 0).wait_for("GET lock", "first");
}

#[test]
fn a_member_that_lost_its_disk_forms_no_cluster_with_the_current_member_list() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, d, ..] = fleet.ports[..] else { unreachable!() };
    fleet.join(d, &[a]);
    wait_for_members(&[a, b, c, d]);
    fleet.wipe(c);
    fleet.start(c, &["--peers", &names(&[a, b, c, d])]);
    wait_for_members(&[a, b, c, d]);
    client(c, 0).wait_for("SET k v", "OK");

    // No peer answers when the node starts, so it only finds out later, when its directory belongs to a new cluster.
    [a, b, d].into_iter().for_each(|port| fleet.kill(port));
    fleet.wipe(c);
    fleet.restart(c);
    wait_until("a node that answers", || answers(c));
    [a, b, d].into_iter().for_each(|port| fleet.restart(port));
    wait_until_fenced(&fleet, c, &["started to form a new cluster", "--join"]);
    client(a, 0).wait_for("GET k", "v");
}

#[test]
fn a_disk_that_is_rolled_back_brings_no_key_back_though_all_nodes_were_stopped() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, ..] = fleet.ports[..] else { unreachable!() };
    for db in 0..3 {
        client(a, db).wait_for("SET k v", "OK");
        client(c, db).wait_for("GET k", "v");
    }
    stop(&mut fleet, c);
    copy(&fleet.directory(c), &fleet.directory(0));
    fleet.restart(c);
    wait_for_members(&[a, b, c]);
    (0..3).for_each(|db| assert_eq!(client(a, db).ask("DEL k"), "1"));
    wait_until("no tombstone", || {
        let has_none = |port, field| info(port, field).as_deref() == Some("0");
        [a, b, c].into_iter().all(|port| {
            has_none(port, "tombstones_quorum") && has_none(port, "tombstones_eventual")
        })
    });
    [a, b, c].into_iter().for_each(|port| stop(&mut fleet, port));
    fleet.wipe(c);
    fs::rename(fleet.directory(0), fleet.directory(c)).expect("it is ours");
    [a, b, c].into_iter().for_each(|port| fleet.restart(port));
    wait_until("a loss", || fleet.running[&c].logged().contains("older than they once were"));
    wait_for_members(&[a, b, c]);
    (0..3).for_each(|db| client(c, db).wait_for("GET k", "Not Found"));
}

#[test]
fn diverged_logs_are_reported_and_the_advice_keeps_the_chosen_writes() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, ..] = fleet.ports[..] else { unreachable!() };
    [b, c].into_iter().for_each(|port| fleet.kill(port));
    copy(&fleet.directory(c), &fleet.directory(0));
    fleet.restart(c);
    (0..30).for_each(|value| client(a, 0).wait_for(&format!("SET k {value}"), "OK"));
    fleet.kill(a);
    fleet.wipe(c);
    fs::rename(fleet.directory(0), fleet.directory(c)).expect("it is ours");
    // Each restart forces an election, so the term of these two passes the one that `a` knows.
    for _ in 0..4 {
        [b, c].into_iter().for_each(|port| fleet.kill(port));
        [b, c].into_iter().for_each(|port| fleet.restart(port));
        client(b, 0).wait_for("SET later v", "OK");
    }
    // Without `c`, only `b` can win an election, and it needs the vote of `a`.
    fleet.kill(c);
    fleet.restart(a);
    let report = "the logs have diverged";
    wait_until("a warning", || fleet.running[&a].logged().contains(report));
    wait_until("a problem", || quorate(&["status", &name(a)]).stdout.contains(report));

    fleet.kill(a);
    [b, c].into_iter().for_each(|port| fleet.wipe(port));
    fleet.start(a, &["--peers", &names(&[a, b, c]), "--cold-start"]);
    [b, c].into_iter().for_each(|port| fleet.restart(port));
    [a, b, c].into_iter().for_each(|port| client(port, 0).wait_for("GET k", "29"));
}

#[test]
fn a_clone_that_meets_its_original_is_fenced() {
    for names_its_own_address in [true, false] {
        let mut fleet = Fleet::found(3, &[]);
        let [a, b, c, clone, ..] = fleet.ports[..] else { unreachable!() };
        fleet.running[&c].signal("STOP");
        copy(&fleet.directory(c), &fleet.directory(clone));
        fleet.running[&c].signal("CONT");
        wait_for_members(&[a, b, c]);
        let address = name(if names_its_own_address { clone } else { c });
        fleet.start(clone, &["--peers", &names(&[a, b]), "--advertise", &address]);
        wait_until_fenced(&fleet, clone, &["a copy of that of member 2", "members replace 2"]);
        stop(&mut fleet, c);
        client(a, 0).wait_for("SET k v", "OK");
        fleet.restart(c);
        wait_for_members(&[a, b, c]);
        client(c, 0).wait_for("GET k", "v");
    }
}

#[test]
fn a_clone_does_not_take_the_place_of_an_original_that_is_down() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, clone, ..] = fleet.ports[..] else { unreachable!() };
    stop(&mut fleet, c);
    copy(&fleet.directory(c), &fleet.directory(clone));
    fleet.restart(c);
    wait_for_members(&[a, b, c]);
    client(c, 0).wait_for("SET k v", "OK");
    stop(&mut fleet, c);
    fleet.start(clone, &["--peers", &names(&[a, b]), "--advertise", &name(clone)]);
    wait_until_fenced(
        &fleet,
        clone,
        &["a start of this member that its directory has no trace of"],
    );
    fleet.restart(c);
    wait_for_members(&[a, b, c]);

    // Follow the message's advice for the case that the original is gone.
    fleet.kill(c);
    fleet.kill(clone);
    change(a, &format!("replace 2 --with {} --dead", name(clone)));
    fleet.join(clone, &[a]);
    wait_for_members(&[a, b, clone]);
    client(clone, 0).wait_for("GET k", "v");
}
