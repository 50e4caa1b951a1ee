//! Arbitrary objects as an archive in S3. They are given valid checksums, so that their contents are parsed.

use std::{collections::BTreeMap, ops::ControlFlow};

use archive::{Archive, Error, Store, seal};
use base::record::fields::Fields;
use node::backup::Timeline;

#[derive(Clone, Default)]
struct Objects(BTreeMap<String, Vec<u8>>);

/// `data` has the name and the content of each object, each after its size as a u16. Returns the number of entries
/// that were read.
pub fn s3_archive(data: &[u8]) -> usize {
    let (mut fields, mut objects, mut entries) = (Fields::of(data), Objects::default(), 0);
    let mut next = || fields.u16().and_then(|size| fields.bytes(size.into()));
    while let Some((name, content)) = next().zip(next()) {
        let (name, mut content) = (String::from_utf8_lossy(name).into_owned(), content.to_vec());
        seal(&name, &mut content);
        objects.0.insert(name, content);
    }
    for archive in Archive::find(&mut objects, "").unwrap_or_default() {
        archive.verify(&mut objects);
        let Ok(mut files) = archive.open(objects.clone()) else { continue };
        let _ = log::verify(&mut files, &mut |_| {}, &mut |_| {});
        let Ok(timeline) = Timeline::open(&mut files) else { continue };
        let mut count = |_: node::backup::CommittedEntry<'_>| {
            entries += 1;
            ControlFlow::Continue(())
        };
        let _ = timeline.walk(&mut files, None, &mut count, &mut |_| {});
    }
    entries
}

impl Store for Objects {
    fn list(&mut self, folder: &str) -> Result<Vec<String>, Error> {
        let inside =
            self.0.keys().filter_map(|name| name.strip_prefix(folder)?.split_inclusive('/').next());
        let mut names = Vec::from_iter(inside.map(str::to_owned));
        names.dedup();
        Ok(names)
    }

    fn get(&mut self, name: &str, _size_max: usize) -> Result<Vec<u8>, Error> {
        self.0.get(name).cloned().ok_or_else(|| Error::missing(self, name))
    }

    fn has(&mut self, name: &str) -> Result<bool, Error> {
        Ok(self.0.contains_key(name))
    }

    fn put(&mut self, name: &str, _bytes: &[u8]) -> Result<(), Error> {
        panic!("a reader writes {name}")
    }

    fn delete(&mut self, name: &str) -> Result<(), Error> {
        panic!("a reader deletes {name}")
    }

    fn address(&self, name: &str) -> String {
        name.to_owned()
    }
}
