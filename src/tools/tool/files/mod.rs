//! The files that users name: input and output that may also be a pipe, or an object in S3.

mod input;
mod object;
mod output;

pub use input::{InputFile, STDIO};
pub use object::S3Object;
pub use output::{OutputFile, private_stdout};
