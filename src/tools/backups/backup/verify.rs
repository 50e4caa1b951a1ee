//! `quorate verify`: reads a whole data directory or backup, and reports what is in it and what is damaged.
//!
//! It changes nothing. If the node is running, the check may miss what the node writes meanwhile, or see it as an
//! unfinished write at the end of the log, which is not damage.

use std::{
    fmt::{Display, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use base::{
    members::ClusterIdentity,
    record::{Db, Version},
};
use log::{Entry, Verified};
use node::backup::{ChangeCounts, MalformedPart, Replay};
use serde_json::{Value as Json, json};
use tool::{
    Failure,
    files::STDIO,
    output::{count, display_key, duration, keys, now_ms, print, size},
};

use super::{
    accounts::EVENTS,
    archive::{Archive, Wanted},
    directory::{DirectoryScan, Item, read_directory},
    file::{BackupFile, Contents, Header},
    mismatches::MismatchCounter,
    shard_part::ShardPart,
};

/// The options of `quorate verify`. Each field has the meaning of the flag or argument of that name.
pub struct Verify {
    pub path: PathBuf,
    pub cluster: Option<ClusterIdentity>,
    pub json: bool,
}

impl Verify {
    pub fn run(self) -> Result<(), Failure> {
        if Archive::has_root_at(&self.path)? {
            let wanted = Wanted { cluster: self.cluster, ..Wanted::default() };
            return Archive::verify(&self.path, wanted, self.json);
        }
        if self.cluster.is_some() {
            return Err(Failure::refused("--cluster needs a whole archive"));
        }
        if self.path == Path::new(STDIO)
            || s3::Address::is_s3(&self.path)
            || (self.path.exists() && !self.path.is_dir())
        {
            print(format_args!(
                "{}\n",
                describe_backup(&BackupFile::check(&self.path)?, self.json)
            ));
            return Ok(());
        }
        let shown = self.path.display().to_string();
        let (mut flushes, mut mismatches) = (0, MismatchCounter::new());
        let mut read = read_directory(&self.path, &mut |item| {
            // A checkpoint also has an entry for each database that was never flushed.
            let flushed = matches!(item, Item::Entry(Entry::Flush { version, .. }) if version > Version::NONE);
            flushes += u64::from(flushed);
            if let Item::Change(change) = item {
                mismatches.take(change);
            }
        })?;
        // After damage or a repair, changes that don't fit their collection are to be expected.
        if mismatches.count > 0 && read.faults() == 0 && !read.has_lost() {
            read.malformed = Some(MalformedPart::MISFIT);
        }
        let (faults, counts) = (read.faults(), read.strong.counts());
        let flushes = flushes + counts.flushes;
        add_counts(&mut read.verified, counts);
        if self.json {
            print(format_args!("{}\n", to_json(&shown, &read, flushes)));
        } else {
            let result = if faults == 0 { "result      intact\n" } else { "" };
            print(format_args!("directory   {shown}\n{}{result}", describe(&read, flushes)));
        }
        if faults > 0 {
            let can_repair = read.malformed.is_none()
                && read.verified.findings.iter().all(|finding| finding.fault.is_damage());
            let advice =
                "; a member repairs that at its next start, and a single node with --repair";
            let advice = if can_repair { advice } else { "" };
            return Err(Failure::Refused(format!("{shown} is not intact: {faults} found{advice}")));
        }
        Ok(())
    }
}

/// Adds the changes to the strong databases to the count of records, and their deletions to the count of tombstones.
fn add_counts(verified: &mut Verified, strong: ChangeCounts) {
    verified.records += strong.records;
    verified.tombstones += strong.deletions;
    let both = verified.versions.into_iter().chain(strong.versions);
    verified.versions = both.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
}

fn describe_raft(strong: &Replay) -> String {
    let (term, commit) = (strong.term(), strong.commit_index());
    let open = match strong.open_entries() {
        0 => String::new(),
        open => format!(", and {open} more not known to be committed"),
    };
    let gap = if strong.has_gap() { "; a part is missing" } else { "" };
    format!("term {term}, committed up to entry {commit}{open}{gap}")
}

fn describe(read: &DirectoryScan, flushes: u64) -> String {
    let DirectoryScan { verified, strong, malformed, .. } = read;
    let mut text = String::new();
    let mut line = |name: &str, content: &dyn Display| {
        // Writing to a string can't fail.
        let _ = writeln!(text, "{name:<11} {content}");
    };
    if let Some(home) = &verified.home {
        let name = home.name();
        line("owner", &format_args!("{} {name}, with cluster_id {:016x}", home.node, home.cluster));
        let (incarnation, first) = (verified.incarnation, verified.directory_id);
        line("incarnation", &format_args!("{incarnation}; the first was {first}"));
    }
    if let Some(shard_state) = strong.sharded() {
        line("part", &ShardPart(shard_state));
    }
    if verified.lost {
        line("lost", &"data is missing; at its next start the node recovers it from its peers");
    }
    match verified.checkpoint {
        Some(start) => line("checkpoint", &format_args!("of all frames before {start}")),
        None => line("checkpoint", &"none"),
    }
    let (segments, last, synced) = (verified.segments, verified.last, verified.synced);
    let end = if verified.clean { "closed by a clean stop" } else { "not closed" };
    line("log", &format_args!("up to frame {last}, synced at least to {synced}; {end}"));
    line("segments", &segments);
    let (frames, bytes) = (verified.frames, size(verified.bytes));
    line("frames", &format_args!("{frames} intact, {bytes}"));
    if strong.term() > 0 || strong.has_gap() {
        line("raft", &describe_raft(strong));
    }
    let (records, tombstones) = (verified.records, verified.tombstones);
    let deleted = if tombstones > 0 && strong.has_weaker_keys() {
        format!(", {tombstones} of them tombstones")
    } else {
        String::new()
    };
    line("records", &format_args!("{records}{deleted}; a key may have several"));
    line("flushes", &flushes);
    let (promises, drops, copied) = (verified.promises, verified.drops, verified.copied);
    if promises + drops + copied > 0 {
        let changes = format!("{drops} dropped records, {copied} changes of copied slots");
        line("database 0", &format_args!("{promises} promises, {changes}"));
    }
    if let Some(directory_ids) = &verified.directory_ids {
        let count = verified.home.as_ref().map_or(directory_ids.len(), |home| home.members.len());
        line("formed", &format_args!("a cluster of {count} nodes"));
    }
    if let Some(identity) = verified.cluster {
        line("identity", &format_args!("cluster {identity}"));
    }
    if let Some((low, high)) = verified.versions {
        line("versions", &format_args!("{low} to {high}"));
    }
    if let Some(cut) = &verified.cut {
        let (file, offset, bytes) = (&cut.file, cut.offset, cut.bytes);
        let torn =
            format!("{file}, byte {offset}: {bytes} bytes of an unfinished write; no damage");
        line("torn end", &torn);
    }
    verified.findings.iter().for_each(|finding| line("found", finding));
    if let Some(malformed) = malformed {
        line("found", malformed);
    }
    if verified.findings_more > 0 {
        line("found", &format_args!("{} more", verified.findings_more));
    }
    text
}

fn to_json(directory: &str, read: &DirectoryScan, flushes: u64) -> Json {
    let DirectoryScan { verified, strong, malformed, .. } = read;
    let owner = verified.home.as_ref().map(|home| {
        let (node, cluster) = (home.node.index(), format!("{:016x}", home.cluster));
        json!({ "node": node, "name": home.name(), "cluster": cluster })
    });
    let torn =
        |cut: &log::Cut| json!({ "file": cut.file, "offset": cut.offset, "bytes": cut.bytes });
    let found = |found: &log::Finding| {
        let fault = found.fault.to_string();
        json!({ "file": found.file, "offset": found.offset, "frame": found.seq.0, "fault": fault })
    };
    let without_position =
        |why: String| json!({ "file": null, "offset": null, "frame": null, "fault": why });
    let malformed = malformed.map(|malformed| without_position(malformed.to_string()));
    let findings = verified.findings.iter().map(found).chain(malformed);
    json!({
        "directory": directory, "intact": read.faults() == 0, "owner": owner, "lost": verified.lost,
        "incarnation": verified.incarnation, "first_incarnation": verified.directory_id,
        "checkpoint": verified.checkpoint.map(|start| start.0), "segments": verified.segments,
        "last_frame": verified.last.0, "synced_frame": verified.synced.0, "closed": verified.clean,
        "frames": verified.frames, "bytes": verified.bytes, "records": verified.records,
        "tombstones": verified.tombstones, "flushes": flushes, "promises": verified.promises,
        "drops": verified.drops, "copied": verified.copied,
        "cluster_identity": verified.cluster.map(|identity| identity.to_string()),
        "formed_nodes": verified.directory_ids.as_ref().map(Vec::len),
        "versions": verified.versions.map(|(low, high)| [low.to_string(), high.to_string()]),
        "torn_end": verified.cut.as_ref().map(torn), "faults": read.faults(),
        "findings": findings.collect::<Json>(),
        "term": strong.term(), "commit_index": strong.commit_index(),
        "open_entries": strong.open_entries(), "shard": read.part().map(ShardPart::json),
    })
}

/// Returns the name and value of each cluster-wide setting in a backup.
fn settings_of(contents: &Contents) -> [(&'static str, String); 1] {
    [(EVENTS, display_key(contents.accounts.events().unwrap_or_default()))]
}

fn describe_backup(backup: &BackupFile, json: bool) -> String {
    let BackupFile { input, contents, header: Header { format, begun_ms, .. }, .. } = backup;
    let (strong, libraries) = (contents.strong_keys(), contents.libraries.lua().count());
    let indexes = contents.libraries.indexes().count();
    let users = Vec::from_iter(contents.accounts.users().map(|(name, _)| display_key(name)));
    let settings = settings_of(contents);
    if json {
        let has_accounts = !contents.accounts.is_empty();
        let settings = Json::from_iter(settings);
        let report = json!({
            "file": input.name, "intact": true, "format": format, "bytes": input.size,
            "begun_unix_ms": begun_ms, "keys": Db::ALL.map(|db| contents.keys(db)),
            "strong_keys": strong, "records": contents.records(), "tombstones": contents.tombstones,
            "version": contents.snapshot.map(|version| format!("{:032x}", version.to_bits())),
            "libraries": libraries, "indexes": indexes, "shard": backup.part().map(ShardPart::json),
            "users": has_accounts.then_some(users), "settings": has_accounts.then_some(settings),
        });
        return report.to_string();
    }
    let mut lines =
        vec![format!("backup      {}, {} in format {format}", input.name, size(input.size))];
    lines.extend(backup.part().map(|part| format!("part        {part}")));
    let age = begun_ms.map(|ms| Duration::from_millis(now_ms().saturating_sub(ms)));
    lines.extend(age.map(|age| format!("begun       {} ago", duration(age))));
    lines
        .extend(contents.snapshot.map(|version| format!("version     {:032x}", version.to_bits())));
    for (number, key_count) in strong.into_iter().enumerate() {
        if number == 0 || key_count > 0 {
            lines.push(format!("database {number:<2} {}", keys(key_count)));
        }
    }
    let used = [Db::QUORUM, Db::EVENTUAL].into_iter().filter(|db| contents.keys(*db) > 0);
    lines.extend(used.map(|db| format!("{:<11} {}", db.name(), keys(contents.keys(db)))));
    lines.extend((libraries > 0).then(|| format!("libraries   {libraries}")));
    lines.extend((indexes > 0).then(|| format!("indexes     {indexes}")));
    if !contents.accounts.is_empty() {
        let names = if users.is_empty() { "none".to_owned() } else { users.join(" ") };
        let settings = settings.map(|(name, value)| format!("{name} \"{value}\""));
        lines.push(format!("users       {names}\nsettings    {}", settings.join(", ")));
    }
    lines.extend(
        (contents.tombstones > 0).then(|| format!("tombstones  {}", count(contents.tombstones))),
    );
    lines.push("result      intact".to_owned());
    lines.join("\n")
}
