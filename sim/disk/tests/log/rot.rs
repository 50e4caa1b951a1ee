//! Tests bit rot in files that were synced long ago, and what a repair can save. Replay must never return a wrong
//! entry, or cut the log below a mark (the highest frame that a later frame records as synced).

use std::assert_matches;

use log::{CheckpointWriter, Fault, Finding, Mode, OpenError, Scrubber, Seq, recovered};
use quorate_disk::{Fate, InjectedFault, MemoryDisk, SECTOR_SIZE, verify};

use super::{
    Replayed, entry, home, number, put, reopen, replay,
    world::{Loss, SCRIPTS, World},
};

const SEGMENT_SIZE: u64 = 1500;

/// Plays a script. Returns the resulting world, and its disk with everything synced.
fn played(script: usize) -> (World, MemoryDisk) {
    let mut world = World::play(MemoryDisk::default(), SCRIPTS[script], SEGMENT_SIZE);
    let mut disk = std::mem::take(&mut world.disk);
    Loss::All(Fate::Kept, usize::MAX).inflict(&mut disk);
    (world, disk)
}

fn files(disk: &MemoryDisk) -> Vec<(String, Vec<u8>)> {
    let mut names = log::Disk::names(&mut disk.clone()).expect("healthy");
    names.retain(|name| name != "identity.tmp" && !name.starts_with("old-"));
    let bytes = |name: String| {
        let bytes = disk.bytes(&name).expect("listed").to_vec();
        (name, bytes)
    };
    names.into_iter().map(bytes).collect()
}

/// Returns the number of entries at or below the highest mark.
fn marked(world: &World, disk: &MemoryDisk) -> usize {
    let synced = verify(&mut disk.clone(), &mut |_| {}).expect("healthy").synced;
    world.count_up_to(synced)
}

fn repair() -> Mode {
    Mode::Repair { suffix: "7".to_owned() }
}

/// The frames of such a file are intact, but the header that a start writes again would overwrite the first of them.
#[test]
fn a_file_that_begins_with_its_first_frame_is_damaged() {
    const HEADER_SIZE: usize = 40;
    let (_, disk) = played(0);
    let has_frames =
        |(name, bytes): &(String, Vec<u8>)| name != "identity" && bytes.len() > HEADER_SIZE;
    let files = Vec::from_iter(files(&disk).into_iter().filter(has_frames));
    assert!(!files.is_empty());
    for (name, bytes) in files {
        let mut disk = disk.clone();
        disk.put(&name, &bytes[HEADER_SIZE..]);
        let refused = replay(&mut disk, &Mode::Normal).map(drop);
        assert_matches!(refused, Err(OpenError::Damage(found)) if found[0].file == name, "{name}");
        let (_, repaired) = replay(&mut disk, &repair()).expect("a repair");
        assert_eq!(reopen(&mut disk).1, repaired, "{name}");
    }
}

/// Flips a bit in each byte in turn. The result must be reported damage, a log that is cut above all marks, or no
/// change.
fn flip_everything(script: usize) {
    let (world, disk) = played(script);
    let (_, whole) = reopen(&mut disk.clone());
    world.expect(&whole);
    let marked = marked(&world, &disk);
    let (mut damaged, mut cut) = (0, 0);
    for (name, bytes) in files(&disk) {
        for at in 0..bytes.len() {
            let mut rotten = bytes.clone();
            rotten[at] ^= 1 << (at % 8);
            let mut disk = disk.clone();
            disk.put(&name, &rotten);
            match replay(&mut disk, &Mode::Normal) {
                Ok((_, shown)) => {
                    assert!(name.starts_with("log-"), "{name} at {at} is not believed");
                    assert!(shown.len() >= marked, "{name} at {at}: a log below its mark");
                    assert_eq!(shown, whole[..shown.len()], "{name} at {at}");
                    cut += 1;
                }
                Err(OpenError::Damage(findings)) => {
                    assert_eq!(findings[0].file, name, "{name} at {at}");
                    damaged += 1;
                }
                Err(OpenError::Disk(error)) => panic!("{error}"),
                Err(OpenError::Archive) => panic!("this is no archive"),
                Err(OpenError::Stopped) => panic!("nobody stops the replay"),
                Err(OpenError::Empty) => panic!("nobody wants a disaster recovery start"),
                Err(OpenError::Refused(finding)) => panic!("{name} at {at}: {finding}"),
            }
        }
    }
    assert!(damaged > 500 && cut > 20, "{damaged} bytes are damage, {cut} are a cut");
}

#[test]
fn no_flipped_byte_is_replayed() {
    flip_everything(0);
}

#[test]
fn no_flipped_byte_around_a_checkpoint_is_replayed() {
    flip_everything(1);
}

#[test]
fn no_flipped_byte_far_from_syncs_is_replayed() {
    flip_everything(2);
}

fn repair_and_crash(disk: &MemoryDisk, whole: &Replayed, name: &str) {
    let mut repaired = disk.clone();
    let (opened, saved) = replay(&mut repaired, &repair()).expect("a repair");
    assert!(opened.report.lost());
    let salvaged = opened.report.salvaged.expect("a report");
    assert_eq!(salvaged.aside, [format!("{name}.damaged-7")]);
    assert!(saved.iter().all(|entry| whole.contains(entry)));
    // A frame of a script holds up to three entries, but a frame of a checkpoint holds all of them.
    assert!(saved.len() + 3 >= whole.len() || name.starts_with("checkpoint"));
    let (opened, again) = reopen(&mut repaired);
    assert!(opened.report.lost() && again == saved);
    recovered(&mut repaired).expect("healthy");
    assert!(!reopen(&mut repaired).0.report.lost());

    for at in disk.changes() + 1.. {
        let mut crashed = disk.clone();
        crashed.set_fault(Some(InjectedFault::Crash(at)));
        let done = replay(&mut crashed, &repair()).is_ok();
        for loss in Loss::FEW {
            let mut disk = crashed.clone();
            loss.inflict(&mut disk);
            match replay(&mut disk.clone(), &Mode::Normal) {
                Ok((opened, shown)) => assert!(opened.report.lost() && shown == saved),
                Err(OpenError::Damage(_)) => {}
                Err(error) => panic!("{error}"),
            }
            let (opened, shown) = replay(&mut disk, &repair()).expect("a second repair");
            assert!(opened.report.lost());
            assert_eq!(shown, saved);
        }
        if done {
            return;
        }
    }
}

#[test]
fn a_repair_without_damage_changes_nothing() {
    let (world, mut disk) = played(1);
    let (opened, shown) = replay(&mut disk, &repair()).expect("healthy");
    world.expect(&shown);
    assert!(opened.report.salvaged.is_none() && !opened.report.lost());
}

#[test]
fn a_lost_identity_can_be_repaired() {
    use log::Disk;
    let (world, mut disk) = played(1);
    disk.remove("identity").expect("healthy");
    let Err(OpenError::Damage(findings)) = replay(&mut disk, &Mode::Normal) else {
        panic!("files of nobody")
    };
    assert_eq!(findings[0].fault, Fault::NoIdentity);
    let verified = verify(&mut disk, &mut |_| {}).expect("healthy");
    assert_eq!(verified.findings[0].fault, Fault::NoIdentity);
    let (opened, shown) = replay(&mut disk, &repair()).expect("a repair");
    world.expect(&shown);
    assert!(opened.report.lost());
}

#[test]
fn missing_segments_are_damage() {
    use log::Disk;
    for script in [0, 2] {
        let (_, disk) = played(script);
        let names = files(&disk).into_iter().map(|(name, _)| name);
        let names: Vec<String> = names.filter(|name| name != "identity").collect();
        // A missing last segment cannot be detected.
        for name in &names[..names.len() - 1] {
            let mut disk = disk.clone();
            disk.remove(name).expect("healthy");
            let error = replay(&mut disk, &Mode::Normal).map(|_| ()).expect_err("a gap");
            assert_matches!(error, OpenError::Damage(_), "{name}: {error}");
        }
    }
}

#[test]
fn verify_finds_all_damage_and_counts_the_rest() {
    let (_, mut disk) = played(0);
    let before = format!("{disk:?}");
    let mut shown = Vec::new();
    let good = verify(&mut disk, &mut |entry| shown.push(number(&entry))).expect("healthy");
    assert_eq!(before, format!("{disk:?}"));
    assert_eq!((good.records, good.findings.len()), (shown.len() as u64, 0));
    assert_eq!(good.versions.map(|(low, high)| high.hlc() - low.hlc() + 1), Some(good.records));
    for (name, mut bytes) in files(&disk).into_iter().filter(|(name, _)| name != "identity") {
        bytes[50] ^= 1;
        disk.put(&name, &bytes);
    }
    let bad = verify(&mut disk, &mut |_| {}).expect("healthy");
    let segments = good.segments as usize;
    assert!(bad.findings.len() + usize::from(bad.cut.is_some()) >= segments, "{bad:?}");
    assert!(bad.records < good.records);
    assert!(bad.last <= good.last && bad.synced > Seq(0));
}

/// A torn end that was truncated can reappear if the disk did not honor the sync. It then lies past the frame at which
/// the next segment starts.
#[test]
fn what_was_cut_off_may_come_back() {
    let (world, disk) = played(0);
    let names: Vec<String> = files(&disk).into_iter().map(|(name, _)| name).collect();
    let name = names.iter().find(|name| name.starts_with("log-")).expect("a segment");
    for junk in [&[0; 7][..], &[0xff; 900]] {
        let mut disk = disk.clone();
        let bytes = disk.bytes(name).expect("listed").to_vec();
        disk.put(name, &[&bytes[..], junk].concat());
        let (opened, shown) = reopen(&mut disk);
        world.expect(&shown);
        assert_eq!(opened.report.cut, None);
    }
}

/// Checks that a test above catches the planted bug that treats damage as a torn end.
#[test]
#[should_panic(expected = "a log below its mark")]
fn damage_as_tail() {
    use base::probe::{Mutant, plant};
    plant(Some(Mutant::DamageAsTail));
    no_flipped_byte_is_replayed();
}

/// Makes a pass in small steps, and returns its finding.
fn scrub(disk: &mut MemoryDisk, written: Seq) -> Option<Finding> {
    let mut scrubber = Scrubber::default();
    for _ in 0..1000 {
        let scrubbed = scrubber.step(disk, written, 500).expect("healthy");
        if !scrubber.is_under_way() {
            return scrubbed.finding;
        }
    }
    panic!("the pass does not end");
}

#[test]
fn the_files_of_three_repairs_are_kept() {
    let (_, mut disk) = played(1);
    disk.put("notes.damaged-1", b"not ours");
    for time in 8..13 {
        disk.put("identity", b"damaged");
        replay(&mut disk, &Mode::Repair { suffix: time.to_string() }).expect("a repair");
    }
    let mut aside = Vec::from_iter(files(&disk).into_iter().map(|(name, _)| name));
    aside.retain(|name| name.contains("damaged"));
    let kept = [10, 11, 12].map(|time| format!("identity.damaged-{time}"));
    assert_eq!(aside, [&kept[..], &["notes.damaged-1".to_owned()]].concat());
}

#[test]
fn an_unreadable_sector_is_damage_that_a_repair_leaves_out() {
    for script in 0..SCRIPTS.len() {
        let (_, disk) = played(script);
        let (_, whole) = reopen(&mut disk.clone());
        for (name, bytes) in files(&disk) {
            for at in (0..bytes.len()).step_by(SECTOR_SIZE) {
                let mut disk = disk.clone();
                disk.spoil_sector(&name, at);
                let Err(OpenError::Damage(findings)) = replay(&mut disk, &Mode::Normal) else {
                    panic!("{name} at {at} is not reported as damage");
                };
                assert_eq!(findings[0].file, name);
                assert_eq!(
                    verify(&mut disk, &mut |_| {}).expect("it works").findings[0].file,
                    name
                );
                let (opened, shown) = replay(&mut disk, &repair()).expect("a repair");
                assert!(opened.report.lost());
                assert!(shown.iter().all(|entry| whole.contains(entry)), "{name} at {at}");
                assert_eq!(reopen(&mut disk).1, shown);
            }
        }
    }
}

#[test]
#[should_panic(expected = "is not reported as damage")]
fn unreadable_as_tail() {
    use base::probe::{Mutant, plant};
    plant(Some(Mutant::UnreadableAsTail));
    an_unreadable_sector_is_damage_that_a_repair_leaves_out();
}

#[test]
fn a_repair_keeps_the_frames_around_an_unreadable_sector() {
    let mut disk = MemoryDisk::default();
    let mut appender = reopen(&mut disk).0.appender;
    (0..100).for_each(|number| put(&mut appender, &mut disk, number, false));
    appender.sync(&mut disk).expect("healthy");
    let (name, bytes) = files(&disk).pop().expect("a log");
    disk.spoil_sector(&name, bytes.len() / 2);
    let (_, shown) = replay(&mut disk, &repair()).expect("a repair");
    assert!((85..100).contains(&shown.len()), "{}", shown.len());
    assert_eq!((shown[0].0, shown[shown.len() - 1].0), (0, 99));
}

#[test]
fn only_a_member_may_give_up_its_damaged_files() {
    let (_, mut disk) = played(1);
    for name in ["notes.damaged-1", "identity.damaged-10", "log-0000000000000001.damaged-9"] {
        disk.put(name, b"damaged");
    }
    let names = log::damaged::expendable(&mut disk).expect("healthy");
    assert_eq!(names, ["log-0000000000000001.damaged-9", "identity.damaged-10"]);
    let alone = base::members::Members::single(9000).configuration().clone();
    let mut single = MemoryDisk::default();
    let home = log::Home { node: alone.members[0].id, members: alone.names(), ..home() };
    quorate_disk::open(&mut single, &home, 1, &Mode::Normal, &mut |_| {}, &mut |_| {})
        .expect("new");
    single.put("identity.damaged-10", b"damaged");
    assert_eq!(log::damaged::expendable(&mut single), Ok(Vec::new()));
}

/// Returns a disk with a checkpoint and two segments, of which the file at `index` is damaged.
fn with_large_files(index: usize) -> MemoryDisk {
    const ENTRIES: u64 = 400;
    let mut disk = MemoryDisk::default();
    let mut appender = reopen(&mut disk).0.appender;
    let entries = |file: u64| (file * ENTRIES..(file + 1) * ENTRIES).flat_map(|n| entry(n, 1));
    let mut writer = CheckpointWriter::begin(&mut disk, home().owner(), Seq(1)).expect("healthy");
    writer.write(&mut disk, &Vec::from_iter(entries(0))).expect("healthy");
    writer.finish(&mut disk).expect("healthy");
    for number in ENTRIES..3 * ENTRIES {
        put(&mut appender, &mut disk, number, number == 2 * ENTRIES);
        appender.sync(&mut disk).expect("healthy");
    }
    let mut all = files(&disk);
    all.retain(|(name, _)| name != "identity");
    let (name, mut bytes) = all.swap_remove(index);
    bytes[100_000] ^= 1;
    disk.put(&name, &bytes);
    disk
}

#[test]
fn a_repair_needs_room_only_for_the_largest_file() {
    for index in 0..3 {
        let mut disk = with_large_files(index);
        let (_, saved) = replay(&mut disk.clone(), &repair()).expect("a repair with room");
        let before = files(&disk);
        let largest = before.iter().map(|(_, bytes)| bytes.len()).max().expect("files");

        let mut small = disk.clone();
        small.set_free_space(largest - 1);
        let refusal = replay(&mut small, &repair()).map(|_| ());
        assert_matches!(refusal, Err(OpenError::Disk(error)) if error.full);
        assert!(before.iter().all(|(name, _)| small.bytes(name).is_some()));

        disk.set_free_space(largest * 2);
        for at in disk.changes() + 1.. {
            let mut crashed = disk.clone();
            crashed.set_fault(Some(InjectedFault::Crash(at)));
            let outcome = replay(&mut crashed, &repair());
            for loss in Loss::FEW {
                let mut disk = crashed.clone();
                loss.inflict(&mut disk);
                disk.set_free_space(usize::MAX);
                let (opened, mut shown) = replay(&mut disk, &repair()).expect("a second repair");
                shown.sort_unstable();
                shown.dedup();
                assert!(opened.report.lost() && shown == saved, "a crash loses intact entries");
            }
            if crashed.changes() < at {
                assert_eq!(outcome.expect("a repair without a crash").1, saved);
                break;
            }
        }
    }
}

#[test]
#[should_panic(expected = "a crash loses intact entries")]
fn removes_unsaved_sources() {
    base::probe::plant(Some(base::probe::Mutant::RemovesUnsavedSources));
    a_repair_needs_room_only_for_the_largest_file();
}

mod slow {
    use super::*;

    /// Zeroes whole sectors, and truncates files.
    #[test]
    fn lost_sectors_and_short_files_are_damage() {
        for script in 0..SCRIPTS.len() {
            let (_, disk) = played(script);
            let (_, whole) = reopen(&mut disk.clone());
            let last = files(&disk).pop().expect("a log").0;
            for (name, bytes) in files(&disk) {
                for at in (0..bytes.len()).step_by(3) {
                    let mut zeros = bytes.clone();
                    zeros[at..].iter_mut().take(512).for_each(|byte| *byte = 0);
                    let mut holed = disk.clone();
                    holed.put(&name, &zeros);
                    let changed = zeros != bytes;
                    if let Ok((_, shown)) = replay(&mut holed, &Mode::Normal) {
                        // In the last segment, a hole may erase both a frame and the mark that covers it.
                        assert!(!changed || name == last, "hole in {name} at {at}");
                        assert_eq!(shown, whole[..shown.len()]);
                    }
                    let mut short = disk.clone();
                    short.put(&name, &bytes[..at]);
                    if let Ok((_, shown)) = replay(&mut short, &Mode::Normal) {
                        assert_eq!(name, last, "cut at {at}");
                        assert_eq!(shown, whole[..shown.len()]);
                    }
                }
            }
        }
    }

    /// Damages each file at several offsets and repairs it. Then repeats the repair with a crash at each possible
    /// point.
    #[test]
    fn a_repair_keeps_what_is_intact_wherever_it_is_interrupted() {
        for script in 0..SCRIPTS.len() {
            let (_, disk) = played(script);
            let (_, whole) = reopen(&mut disk.clone());
            for (name, bytes) in files(&disk) {
                for at in (0..bytes.len()).step_by(211) {
                    let mut rotten = bytes.clone();
                    rotten[at] ^= 0x10;
                    let mut disk = disk.clone();
                    disk.put(&name, &rotten);
                    if replay(&mut disk.clone(), &Mode::Normal).is_err() {
                        repair_and_crash(&disk, &whole, &name);
                    }
                }
            }
        }
    }

    /// Unlike a start, a pass also finds damage above all marks.
    #[test]
    fn a_pass_finds_every_flipped_bit_and_every_shortened_file() {
        for script in 0..SCRIPTS.len() {
            let (_, mut disk) = played(script);
            let written = verify(&mut disk, &mut |_| {}).expect("healthy").last;
            assert_eq!(scrub(&mut disk, written), None);
            for (name, bytes) in files(&disk).into_iter().filter(|(name, _)| name != "identity") {
                for at in 0..bytes.len() {
                    let mut rotten = bytes.clone();
                    rotten[at] ^= 1 << (at % 8);
                    for damaged in [&rotten[..], &bytes[..at]] {
                        let mut disk = disk.clone();
                        disk.put(&name, damaged);
                        let file = scrub(&mut disk, written).map(|finding| finding.file);
                        assert_eq!(file.as_ref(), Some(&name), "script {script}, byte {at}");
                    }
                }
            }
        }
    }
}
