//! Disk problems: changed bytes, missing ends of files.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use log::{
    frame::{FRAME_HEAD_SIZE, FrameHead},
    header::HEADER_SIZE,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    common::{Nodes, Process, quorate, wait_until},
    directory::{expect_refusal, files, killed_node, name},
};

/// The only segment of a node's log.
fn segment(directory: &Path) -> PathBuf {
    let mut segments = files(directory, "log-");
    assert_eq!(segments.len(), 1);
    segments.remove(0)
}

#[test]
fn damage_is_reported_and_repaired_from_the_peers() {
    let mut nodes = Nodes::start(3);
    let keys: BTreeSet<String> = (0..50).map(|key| format!("k{key}")).collect();
    let mut client = nodes.client(0);
    for key in &keys {
        assert_eq!(client.ask(&format!("SET {key} of-{key}")), "OK");
    }
    let table = nodes.wait_for_agreement(&keys);
    nodes.kill(0);

    // Frames far behind the damage prove that it was synced.
    let damaged = segment(&nodes.directory(0));
    let mut bytes = fs::read(&damaged).expect("a segment");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x40;
    fs::write(&damaged, &bytes).expect("it is there");
    let damaged = name(&damaged);
    let verify = ["verify".to_owned(), nodes.directory(0).display().to_string()];
    let verified = quorate(&verify);
    expect_refusal(&verified, 2, &["is not intact: 1 found"]);
    assert!(verified.stdout.contains(&format!("found       {damaged}, byte ")));
    expect_refusal(&quorate(&nodes.args(0)), 2, &[&damaged, ", byte ", "damaged", "--repair"]);
    let backup = nodes.data.path().join("backup").display().to_string();
    expect_refusal(&quorate(&["backup", &verify[1], &backup]), 2, &["is damaged"]);

    let mut args = nodes.args(0);
    args.push("--repair".to_owned());
    nodes.adopt(0, Process::start(&args));
    let process = nodes.process(0);
    wait_until("its first lines", || process.printed().contains("\ntry "));
    assert!(process.printed().contains("with losses; this node recovers them from its peers"));
    let told = format!("damage: {damaged}, byte ");
    wait_until("word of the damage", || process.logged().contains(&told));
    let aside = files(&nodes.directory(0), &format!("{damaged}.damaged-"));
    assert_eq!(fs::read(&aside[0]).expect("set aside, not removed"), bytes);
    assert_eq!(nodes.wait_for_agreement(&keys), table);
    nodes.client(0).wait_for("DBSIZE", "50");
    let process = nodes.process(0);
    let whole = "lost data recovered";
    wait_until("word that all is there again", || process.logged().contains(whole));

    // The node must have written its log messages before it is killed.
    wait_until("a directory without losses", || {
        fs::read_to_string(nodes.directory(0).join("identity"))
            .is_ok_and(|text| text.contains("lost no"))
    });
    nodes.kill(0);
    let verified = quorate(&verify);
    assert_eq!(verified.code, Some(0), "{}{}", verified.stdout, verified.stderr);
    nodes.restart(0);
    let process = nodes.process(0);
    wait_until("its first lines", || process.printed().contains("\ntry "));
    assert!(!process.printed().contains("with losses"), "{}", process.printed());
    assert_eq!(nodes.client(0).table(&keys), table, "it needs no peer to know them");
}

#[test]
fn an_incomplete_last_frame_is_removed_and_reported() {
    let mut nodes = killed_node(20);
    let segment = segment(&nodes.directory(0));
    let size = fs::metadata(&segment).expect("it is there").len();
    let file = fs::OpenOptions::new().write(true).open(&segment).expect("it is there");
    file.set_len(size - 3).expect("shorter is possible");
    let verified = quorate(&["verify".as_ref(), nodes.directory(0).as_os_str()]);
    assert_eq!(verified.code, Some(0), "{}", verified.stderr);
    let told = format!("torn end    {}, byte ", name(&segment));
    assert!(verified.stdout.contains(&told), "{}", verified.stdout);
    nodes.restart(0);
    let process = nodes.process(0);
    wait_until("word of it", || process.logged().contains("truncated the end of the log"));
    let mut client = nodes.client(0);
    assert_eq!(client.ask("GET k18"), "18");
    assert_eq!(client.ask("GET k19"), "Not Found");
    assert_eq!(client.ask("SET k19 again"), "OK");
    nodes.kill(0);
    nodes.restart(0);
    assert_eq!(nodes.client(0).ask("GET k19"), "again");
}

/// Gives all frames of a segment the checksums of what they have now.
fn seal(segment: &mut [u8]) {
    let (header, mut rest) = segment.split_at_mut(HEADER_SIZE);
    let seed = u64::from_le_bytes(*header.last_chunk().expect("its checksum"));
    while let Some(head) = FrameHead::decode(rest).filter(|head| head.seq.0 > 0) {
        let (frame, later) = rest.split_at_mut(FRAME_HEAD_SIZE + head.size);
        let (checksum, checked) = frame.split_at_mut(size_of::<u64>());
        checksum.copy_from_slice(&xxh3_64_with_seed(checked, seed).to_le_bytes());
        rest = later;
    }
}

#[test]
fn an_edit_that_does_not_fit_its_collection_is_reported() {
    let mut nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    for request in ["RPUSH queue a b", "RPUSH queue c", "LPOP queue", "SET last 1"] {
        assert!(!client.ask(request).starts_with("ERR"));
    }
    nodes.kill(0);
    let verify = || quorate(&["verify".as_ref(), nodes.directory(0).as_os_str()]);
    assert_eq!(verify().code, Some(0));

    let segment = segment(&nodes.directory(0));
    let mut bytes = fs::read(&segment).expect("it is there");
    let pop = bytes.windows(5).rposition(|key| key == b"queue").expect("it was logged");
    bytes[pop] = b'Q';
    seal(&mut bytes);
    fs::write(&segment, bytes).expect("it is there");
    let verified = verify();
    expect_refusal(&verified, 2, &["not intact: 1 found"]);
    assert!(verified.stdout.contains("does not fit its key"), "{}", verified.stdout);
    nodes.restart(0);
    let process = nodes.process(0);
    wait_until("a warning", || process.logged().contains("don't fit their collection"));
}
