//! Line editing with history, completion and hints, using rustyline.
//!
//! A terminal with bracketed paste delivers a paste as one text of several lines. Otherwise the lines arrive as if they
//! were typed, and rustyline keeps those after the first only with its feature `buffer-redux`.

use std::{env, path::PathBuf};

use rustyline::{
    Config, Context, Editor, Helper,
    completion::Completer,
    config::{ColorMode, CompletionType},
    error::ReadlineError,
    highlight::Highlighter,
    hint::{Hint, Hinter},
    history::FileHistory,
    validate::Validator,
};
use tool::output::warn;

use super::completion;
use crate::cli::paths;

/// The environment variable with the path of the history file. If it is empty, no history is saved.
const HISTORY_VARIABLE: &str = "QUORATE_HISTORY";
/// The default history file, in the home directory.
const HISTORY_FILE: &str = ".quorate_history";
/// Maximum number of lines in the history.
const HISTORY_SIZE_MAX: usize = 1000;

pub(super) struct LineEditor {
    editor: Editor<LineHelper, FileHistory>,
    history: Option<PathBuf>,
}

pub(super) enum Input {
    /// Ctrl-D.
    End,
    /// Ctrl-C, which discards the line.
    Interrupted,
    /// One line, or several that were pasted.
    Lines(String),
}

impl LineEditor {
    pub(super) fn new(colours: bool) -> Result<Self, ReadlineError> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .color_mode(if colours { ColorMode::Enabled } else { ColorMode::Disabled })
            .max_history_size(HISTORY_SIZE_MAX)?
            .history_ignore_dups(true)?
            .history_ignore_space(true)
            .build();
        let mut editor = Editor::with_config(config)?;
        editor.set_helper(Some(LineHelper { colours }));
        let history = history_file();
        if let Some(path) = &history {
            // The file does not exist on first use.
            let _ = editor.load_history(path);
        }
        Ok(Self { editor, history })
    }

    pub(super) fn read(&mut self, prompt: &str) -> Result<Input, ReadlineError> {
        match self.editor.readline(prompt) {
            Ok(text) => {
                for line in text.lines() {
                    if !line.trim().is_empty() && !completion::is_secret(line) {
                        self.editor.add_history_entry(line)?;
                    }
                }
                Ok(Input::Lines(text))
            }
            Err(ReadlineError::Eof) => Ok(Input::End),
            Err(ReadlineError::Interrupted) => Ok(Input::Interrupted),
            Err(error) => Err(error),
        }
    }

    pub(super) fn clear(&mut self) -> Result<(), ReadlineError> {
        self.editor.clear_screen()
    }

    /// Appends the new lines to the history file. Errors are ignored.
    pub(super) fn save(&mut self) {
        if let Some(path) = &self.history {
            let _ = self.editor.append_history(path);
        }
    }
}

fn history_file() -> Option<PathBuf> {
    match env::var_os(HISTORY_VARIABLE) {
        Some(path) if path.is_empty() => None,
        Some(path) => {
            let warn = |why: &&str| warn(format_args!("no history is kept in {path:?}: {why}"));
            paths::resolve(path.as_ref(), "".as_ref()).inspect_err(warn).ok()
        }
        None => env::home_dir().map(|home| home.join(HISTORY_FILE)),
    }
}

struct LineHelper {
    colours: bool,
}

/// A hint with the names of parameters. It is never inserted into the line.
struct Usage(String);

impl Hint for Usage {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Completer for LineHelper {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        pos: usize,
        _: &Context<'_>,
    ) -> Result<(usize, Vec<String>), ReadlineError> {
        Ok(completion::complete(line.get(..pos).unwrap_or(line)))
    }
}

impl Hinter for LineHelper {
    type Hint = Usage;

    fn hint(&self, line: &str, pos: usize, _: &Context<'_>) -> Option<Usage> {
        // Without colours a hint would look like typed text.
        if pos < line.len() || !self.colours { None } else { completion::hint(line).map(Usage) }
    }
}

impl Highlighter for LineHelper {
    fn highlight_hint<'h>(&self, hint: &'h str) -> std::borrow::Cow<'h, str> {
        if self.colours { format!("\x1b[2m{hint}\x1b[0m").into() } else { hint.into() }
    }
}

impl Validator for LineHelper {}

impl Helper for LineHelper {}
