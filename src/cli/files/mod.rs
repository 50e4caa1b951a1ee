//! The files that users name: their paths, and input and output that may also be a pipe.

mod input;
mod output;
pub(crate) mod paths;

pub(crate) use input::{InputFile, STDIO};
pub(crate) use output::OutputFile;
