//! The search indexes that a file defines: in auxiliary fields if quorate has written it, or else in a module's data.

use std::io::{self, BufRead};

use crate::{
    input::Input,
    module::{ModuleField, name_and_version},
    redis_search,
};
use base::proto::Workspace;
use search::Definition;
use store::strong::LIBRARIES_SIZE_MAX;

/// The name of the auxiliary field with one encoded definition. Redis ignores it.
pub(crate) const PROPERTY_NAME: &[u8] = b"quorate-index";
/// Maximum bytes of definitions in one file.
const SIZE_MAX: usize = 2 * LIBRARIES_SIZE_MAX;
/// Maximum number of warnings about the data of other modules.
const WARNINGS_MAX: usize = 64;

/// The search indexes of a source, and what of them can't be copied.
#[derive(Debug, Default)]
pub struct SearchIndexes {
    pub definitions: Vec<Definition>,
    /// Names each index that can't be created here, with the reason.
    pub unsupported: Vec<String>,
    /// Whether the file has indexes in an unknown encoding.
    pub has_unread: bool,
    /// What else may be missing.
    pub warnings: Vec<String>,
    size: usize,
}

impl SearchIndexes {
    /// Adds the index that FT.CREATE makes of a name and further arguments.
    pub fn add(&mut self, name: &[u8], arguments: &[Vec<u8>], aliases: &[&[u8]]) {
        let mut request = Workspace::new();
        for word in [b"FT.CREATE", name].into_iter().chain(arguments.iter().map(Vec::as_slice)) {
            request.push(word);
        }
        match Definition::parse(request.pushed()) {
            Ok(mut definition) => {
                definition.aliases.extend(aliases.iter().map(|alias| (*alias).into()));
                self.definitions.push(definition);
            }
            Err(why) => self.add_unsupported(name, &why.to_string()),
        }
    }

    pub fn add_unsupported(&mut self, name: &[u8], why: &str) {
        let (name, why) = (name.escape_ascii(), why.replace(char::is_control, " "));
        self.unsupported.push(format!("the search index \"{name}\" can't be created here ({why})"));
    }

    /// Adds a result of [`Definition::encode`].
    pub fn add_encoded(&mut self, bytes: &[u8]) {
        match Definition::decode(bytes) {
            Some(definition) => self.definitions.push(definition),
            None => self.has_unread = true,
        }
    }

    /// Describes everything that `definitions` lacks.
    pub fn left_out(&self) -> impl Iterator<Item = String> {
        let unread =
            "search indexes in an unknown encoding are left out; create them again with FT.CREATE";
        let unread = self.has_unread.then(|| unread.to_owned());
        self.unsupported.iter().chain(&self.warnings).cloned().chain(unread)
    }

    /// Reads the value of the field [`PROPERTY_NAME`].
    pub(crate) fn read_property<R: BufRead>(&mut self, input: &mut Input<R>) -> io::Result<()> {
        let mut bytes = Vec::new();
        input.string(SIZE_MAX, &mut bytes)?;
        if self.reserve(size_of::<Definition>() + bytes.len()) {
            self.add_encoded(&bytes);
        }
        Ok(())
    }

    /// Reads the data that a module has saved outside of keys. An unused module saves only numbers.
    pub(crate) fn read_module_data<R: BufRead>(&mut self, input: &mut Input<R>) -> io::Result<()> {
        let (name, version) = name_and_version(input.number()?);
        let is_known = name == redis_search::NAME && version == redis_search::VERSION;
        let (mut fields, mut is_used) = (Vec::new(), false);
        while let Some(mut field) = ModuleField::read(input)? {
            let mut size = size_of::<ModuleField>();
            if let ModuleField::String(bytes) = &mut field {
                input.string(if is_known { SIZE_MAX } else { 0 }, bytes)?;
                size += bytes.len();
                is_used = true;
            }
            if is_known && self.reserve(size) {
                fields.push(field);
            }
        }
        if is_used && name == redis_search::NAME {
            let Some(all) = redis_search::decode(&fields) else {
                self.has_unread = true;
                return Ok(());
            };
            for index in all {
                if index.has_synonyms {
                    self.add_unsupported(index.name, "it has synonyms");
                } else {
                    self.add(index.name, &index.arguments, &index.aliases);
                }
            }
        } else if is_used && self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(format!(
                "the data that the module type {name} keeps outside of keys is left out"
            ));
        }
        Ok(())
    }

    /// Returns whether `size` more bytes may be kept.
    const fn reserve(&mut self, size: usize) -> bool {
        self.size = self.size.saturating_add(size);
        self.has_unread |= self.size > SIZE_MAX;
        self.size <= SIZE_MAX
    }
}
