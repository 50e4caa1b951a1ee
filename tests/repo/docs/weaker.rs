//! The main pages don't mention the weaker databases, which have their own guide and reference.

use super::pages::{files, folder, read, readme};

#[path = "../../support/weaker.rs"]
mod words;

#[test]
fn only_their_guide_mentions_the_weaker_databases() {
    let parts = ["start", "develop", "operate", "move"];
    let mut pages = parts.map(|part| files(&folder().join(part), &["md"])).concat();
    pages.push(folder().join("README.md"));
    pages.retain(|page| words::mention(&read(page)).is_some());
    assert_eq!(pages, [folder().join("develop/weaker-databases.md")]);
}

#[test]
fn the_readme_names_the_levels_in_one_sentence() {
    let text = read(&readme()).replace('\n', " ");
    let sentences = text.split(". ").filter(|sentence| words::mention(sentence).is_some());
    let sentences = Vec::from_iter(sentences);
    let [sentence] = sentences[..] else { panic!("{sentences:#?}") };
    assert!(sentence.contains("`quorum`") && sentence.contains("`eventual`"), "{sentence}");
}
