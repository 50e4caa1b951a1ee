//! JSON documents in a compact encoding that is read in place. This crate knows nothing of keys or commands.
//!
//! | module | what it owns |
//! |---|---|
//! | `encoding` | the stored layout |
//! | `value` | reading an encoded document |
//! | `document` | parsing text into the encoding |
//! | `text` | writing a value as text |
//! | `path` | JSONPath and Redis' legacy paths |
//! | `editor` | changing values, which yields the byte ranges to replace |
//! | `chunks` | cutting a document into chunks, and finding those that a change rewrites |
//! | `excerpt` | copying from the chunks only what some paths need |
//!
//! No bytes cause a panic, whether they are text, a path or a stored document.

pub mod chunks;
mod document;
mod editor;
mod encoding;
mod error;
mod excerpt;
pub mod limits;
mod path;
mod text;
mod value;

pub use document::Document;
pub use editor::{Editor, Patch};
pub use encoding::encoded_size;
pub use error::Error;
pub use excerpt::Excerpt;
pub use path::Path;
pub use text::{Format, Writer};
pub use value::{Array, Encoded, Number, Object, Value};
