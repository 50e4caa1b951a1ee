//! Links and citations lead to pages and sections that exist.

use std::{collections::BTreeSet, path::Path};

use crate::pages::{files, folder, home, pages, read, readme};

/// Returns the anchors that GitHub and mdBook give to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut code = false;
    let outside = |line: &&str| {
        code ^= line.trim_start().starts_with("```");
        !code
    };
    let headings = text.lines().filter(outside).filter_map(|line| line.strip_prefix('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    };
    headings.map(anchor).collect()
}

/// Whether the file `page` exists and has this section. Every file has the empty section.
fn has_section(page: &Path, section: &str) -> bool {
    page.is_file() && (section.is_empty() || anchors(&read(page)).contains(section))
}

/// Returns the targets of the links in a page.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

#[test]
fn links_lead_to_existing_sections() {
    let mut broken = Vec::new();
    for path in pages().into_iter().chain([readme(), home().join("CHANGELOG.md")]) {
        let from = path.parent().expect("a folder");
        for link in links(&read(&path)) {
            let (target, section) = link.split_once('#').unwrap_or((link, ""));
            let target = if target.is_empty() { path.clone() } else { from.join(target) };
            if !has_section(&target, section) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Comments and alerts cite a section like `docs/start/how-it-works.md#glossary`.
#[test]
fn cited_sections_exist() {
    let kinds = ["rs", "yml", "yaml", "toml", "md"];
    let (mut cited, mut broken) = (0, Vec::new());
    for path in ["src", "sim"].iter().flat_map(|folder| files(&home().join(folder), &kinds)) {
        for rest in read(&path).split("docs/").skip(1) {
            let is_in_link = |c: char| c.is_alphanumeric() || "-_/.#".contains(c);
            let link = rest.split(|c| !is_in_link(c)).next().unwrap_or_default();
            let link = link.trim_end_matches('.');
            let (page, section) = link.split_once('#').unwrap_or((link, ""));
            if Path::new(page).extension() != Some("md".as_ref()) {
                continue;
            }
            cited += 1;
            if !has_section(&folder().join(page), section) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(cited > 50, "the citations were found");
    assert!(broken.is_empty(), "{broken:#?}");
}

/// mdBook leaves out a page that is not in `SUMMARY.md`.
#[test]
fn the_table_of_contents_lists_every_page() {
    let summary = folder().join("SUMMARY.md");
    let listed: BTreeSet<_> = links(&read(&summary)).map(|link| folder().join(link)).collect();
    let unlisted: Vec<_> = pages().into_iter().filter(|page| !listed.contains(page)).collect();
    assert_eq!(unlisted, [summary]);
}

/// A page names constants instead of repeating their values, as in "`A`, `B` and `C` in `src/file.rs`".
#[test]
fn named_constants_exist() {
    let (mut named, mut missing) = (0, Vec::new());
    for path in pages() {
        let text = Vec::from_iter(read(&path).split_whitespace()).join(" ");
        let parts = Vec::from_iter(text.split('`'));
        for (at, pair) in parts.windows(2).enumerate() {
            let [" in ", file] = *pair else { continue };
            if !file.starts_with("src/") || Path::new(file).extension() != Some("rs".as_ref()) {
                continue;
            }
            let source = read(&home().join(file));
            let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
            let words = BTreeSet::from_iter(source.split(is_separator));
            for pair in parts[..at].rchunks_exact(2) {
                named += 1;
                if !pair[1].split("::").all(|word| words.contains(word)) {
                    missing.push(format!("{}: {} in {file}", path.display(), pair[1]));
                }
                if ![", ", " and "].contains(&pair[0]) {
                    break;
                }
            }
        }
    }
    assert!(named > 20, "the names were found");
    assert!(missing.is_empty(), "{missing:#?}");
}
