//! Tests the zero padding after the last frame of a segment.

use super::{put, reopen};
use log::{
    Disk as _, Entry, Seq,
    header::Kind,
    scan::{Files, Scan},
};
use quorate_disk::MemoryDisk;

/// Writes a log of 600 frames. Returns the disk and the number of times that the file grew.
fn written(padding: u64, closed: bool) -> (MemoryDisk, usize) {
    let (mut disk, mut sizes) = (MemoryDisk::default(), Vec::new());
    let mut appender = reopen(&mut disk).0.appender;
    appender.set_padding(padding);
    for number in 1..=600 {
        put(&mut appender, &mut disk, number, false);
        appender.sync(&mut disk).expect("a healthy disk");
        sizes.push(segment(&disk).len());
    }
    if closed {
        appender.close(&mut disk).expect("a healthy disk");
    }
    sizes.dedup();
    (disk, sizes.len())
}

fn segment(disk: &MemoryDisk) -> &[u8] {
    disk.bytes(&Kind::Segment.name(Seq(1))).expect("the first segment")
}

#[test]
fn a_padded_segment_seldom_grows_and_ends_like_any_other() {
    let ((plain, always), (padded, seldom)) = (written(0, true), written(8192, true));
    assert!(always == 600 && seldom < 60, "{always} {seldom}");
    assert!(segment(&plain) == segment(&padded));
    assert_eq!(reopen(&mut written(8192, false).0).1.len(), 600);
}

/// The reader has padding in its buffer, and then finds later frames which say that this range is synced.
#[test]
fn frames_that_replace_padding_while_it_is_read_are_no_damage() {
    let (mut disk, name) = (written(0, false).0, Kind::Segment.name(Seq(1)));
    let whole = segment(&disk).to_vec();
    let mut early = whole.clone();
    early[2000..].fill(0);
    disk.put(&name, &early);
    let mut go_on = |disk: &mut MemoryDisk, _: Entry<'_>| {
        let file = disk.open(&name)?;
        if segment(disk) == early { disk.write(&file, 0, &whole) } else { Ok(()) }
    };
    let mut files = Files::of(std::slice::from_ref(&name), false);
    let scan = Scan::run(&mut disk, super::home().owner(), &mut files, &mut go_on, &mut |_| {});
    let scan = scan.expect("a healthy disk");
    assert_eq!((scan.findings, scan.entries), (Vec::new(), 600));
}
