//! Runs the bodies of the fuzz targets on their seeds, and on each seed with one byte changed.

mod fuzzing;

use std::fs;

fn run(target: &str, body: fn(&[u8])) {
    let mut count = 0;
    for entry in fs::read_dir(format!("../../../fuzz/seeds/{target}")).expect("the folder of seeds")
    {
        let seed = fs::read(entry.expect("an entry").path()).expect("a seed");
        body(&seed);
        for at in 0..seed.len() {
            body(&seed[..at]);
            for bit in 0..8 {
                let mut changed = seed.clone();
                changed[at] ^= 1 << bit;
                body(&changed);
            }
        }
        count += 1;
    }
    assert!(count >= 3, "{target} has too few seeds");
}

#[test]
fn documents() {
    run("json", fuzzing::document);
}

#[test]
fn paths() {
    run("jsonpath", fuzzing::path);
}
