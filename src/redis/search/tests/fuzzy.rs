//! Fuzzy words skip most of the dictionary, and still find every word within their distance.

use std::collections::BTreeSet;

use base::rng::Rng;

use crate::server::{Server, words};

fn draw(rng: &mut Rng) -> String {
    let len = 1 + rng.below(7);
    (0..len).map(|_| ['b', 'd', 'k', 'm', 'p', 'z', 'ж', '語'][rng.below(8) as usize]).collect()
}

#[test]
fn a_fuzzy_word_finds_what_a_comparison_with_each_word_finds() {
    let rng = &mut Rng::new(1);
    let mut server = Server::new(&words("FT.CREATE i STOPWORDS 0 SCHEMA t TEXT")).unwrap();
    let all = BTreeSet::from_iter((0..6000).map(|_| draw(rng)));
    all.iter().for_each(|word| _ = server.call(&words(format!("HSET {word} t {word}"))));
    for distance in [1, 2, 3, 1, 1].repeat(8) {
        let (word, marks) = (draw(rng), "%".repeat(distance));
        let near = all.iter().filter(|other| strsim::levenshtein(&word, other) <= distance).count();
        server.meter.reset();
        let reply = server.call(&words(format!("FT.SEARCH i {marks}{word}{marks} LIMIT 0 0")));
        assert_eq!(reply, format!("[{near}]"), "{marks}{word}");
        assert!(distance > 1 || server.meter.steps() < all.len() as u64 / 2, "{word}");
    }
}
