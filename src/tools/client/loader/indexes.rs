//! Creates search indexes and their aliases at a running server. Repeating that changes nothing.

use std::collections::BTreeMap;

use data::search::Definition;
use tool::{
    Failure,
    output::{display_key, escape_controls},
};

use super::{Destination, pipeline::Pipeline};
use crate::{Value, elements};

pub struct IndexWriter<'a> {
    pub pipeline: &'a mut Pipeline,
    /// Whether an index or alias of the same name gives way.
    pub replaces: bool,
    pub is_preview: bool,
}

#[derive(Debug, Default)]
pub struct WrittenIndexes {
    /// Number of indexes that were created, and did not exist like that.
    pub created: usize,
    /// Describes each index and alias whose name was taken.
    pub kept: Vec<String>,
}

impl IndexWriter<'_> {
    pub fn write(mut self, wanted: &[Definition]) -> Result<WrittenIndexes, Failure> {
        let mut written = WrittenIndexes::default();
        if wanted.is_empty() {
            return Ok(written);
        }
        let (names, dump) = (self.run(&[b"FT._LIST"])?, self.call(&[b"FT._DUMP"])?);
        // Redis lacks FT._DUMP, so each of its indexes counts as different.
        let known =
            Vec::from_iter(elements(&dump).iter().filter_map(|it| Definition::decode(it.text()?)));
        let names = if let Value::Set(names) = &names { &names[..] } else { elements(&names) };
        // What each name that is taken leads to.
        let mut taken =
            BTreeMap::from_iter(names.iter().filter_map(Value::text).map(|it| (it, it)));
        for index in &known {
            taken.extend(index.aliases.iter().map(|alias| (&alias[..], index.name())));
        }
        let mut keep = |what, name| {
            written.kept.push(format!(
                "the {what} \"{}\" is not restored, because its name has another definition now",
                display_key(name)
            ))
        };
        let mut present = Vec::new();
        for index in wanted {
            let (name, old) = (index.name(), known.iter().find(|old| old.name() == index.name()));
            if !old.is_some_and(|old| old.has_same_schema(index)) {
                match taken.get(name) {
                    None => {}
                    Some(_) if !self.replaces => {
                        keep("search index", name);
                        continue;
                    }
                    Some(owner) if *owner == name => self.change(&[b"FT.DROPINDEX", name])?,
                    Some(_) => self.change(&[b"FT.ALIASDEL", name])?,
                }
                self.change(&Vec::from_iter(index.create_command().iter().map(|word| &word[..])))?;
                for alias in old.iter().flat_map(|old| &old.aliases) {
                    self.change(&[b"FT.ALIASUPDATE", alias, name])?;
                }
                written.created += 1;
            }
            present.push(index);
        }
        for index in present {
            for alias in &index.aliases {
                match taken.get(&alias[..]) {
                    Some(owner) if *owner == index.name() => {}
                    Some(_) if !self.replaces => keep("alias", alias),
                    _ if self.replaces => self.change(&[b"FT.ALIASUPDATE", alias, index.name()])?,
                    _ => self.change(&[b"FT.ALIASADD", alias, index.name()])?,
                }
            }
        }
        Ok(written)
    }

    fn change(&mut self, request: &[&[u8]]) -> Result<(), Failure> {
        if self.is_preview { Ok(()) } else { self.run(request).map(drop) }
    }

    /// Like `call`, but an error reply is a failure.
    fn run(&mut self, request: &[&[u8]]) -> Result<Value, Failure> {
        let reply = self.call(request)?;
        let Some(error) = reply.error() else { return Ok(reply) };
        let start = Vec::from_iter(request.iter().take(2).map(|word| display_key(word))).join(" ");
        Err(Failure::Remote(format!(
            "{} refused {start}, so search indexes or aliases are missing: {}",
            self.pipeline.node,
            escape_controls(error)
        )))
    }

    fn call(&mut self, request: &[&[u8]]) -> Result<Value, Failure> {
        let reply = self.pipeline.call_in(Destination::STRONG, request);
        reply.map_err(|error| self.pipeline.node.unreachable(&error))
    }
}
