//! The main pages don't mention the weaker databases, which have their own guide and reference.

use super::pages::{files, folder, read, readme};

#[path = "../../support/weaker.rs"]
mod words;

#[test]
fn only_their_guide_mentions_the_weaker_databases() {
    let parts = ["start", "develop", "operate", "move"];
    let mut pages = parts.map(|part| files(&folder().join(part), &["md"])).concat();
    pages.extend([readme(), folder().join("README.md")]);
    pages.retain(|page| words::mention(&read(page)).is_some());
    assert_eq!(pages, [folder().join("develop/weaker-databases.md")]);
}
