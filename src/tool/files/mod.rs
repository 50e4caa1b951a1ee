//! The files that users name: input and output that may also be a pipe.

mod input;
mod output;

pub use input::{InputFile, STDIO};
pub use output::OutputFile;
