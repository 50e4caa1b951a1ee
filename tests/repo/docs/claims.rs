//! The README stays short, and claims keep their conditions.

use crate::pages::{folder, read, readme};

#[test]
fn the_readme_stays_short() {
    const WORDS_MAX: usize = 900;
    let words = read(&readme()).split_whitespace().count();
    assert!(words <= WORDS_MAX, "{words} words in the README");
}

#[test]
fn claims_come_with_their_conditions() {
    let readme = read(&readme());
    let setup = readme.split("\n\n").find(|text| text.contains("[benchmark]")).expect("a figure");
    assert!(setup.contains("three nodes") && setup.contains("Every write is synced"), "{setup}");
    let lease = readme.split("\n\n").find(|text| text.contains("-lease`")).expect("a figure");
    assert!(lease.contains("a failover then waits"), "{lease}");
    // Each page that says what a lost answer means also says that a client may repeat the write.
    for page in ["weaker-databases.md", "scripts.md", "transactions.md"] {
        let text = read(&folder().join("develop").join(page));
        assert!(text.contains("#clients-that-repeat-writes)"), "{page}");
    }
}
