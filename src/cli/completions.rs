//! `quorate completions SHELL`: prints a completion script.

use clap::{Args, Command};
use clap_complete::{Shell, generate};
use tool::output::print;

const EXAMPLES: &str = "\
Examples:
  quorate completions bash > ~/.local/share/bash-completion/completions/quorate
  quorate completions zsh > ~/.zfunc/_quorate         needs ~/.zfunc in fpath
  quorate completions fish > ~/.config/fish/completions/quorate.fish";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Completions {
    /// Print the script for this shell: bash, elvish, fish, powershell or zsh
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self, mut command: Command) {
        let mut script = Vec::new();
        generate(self.shell, &mut command, "quorate", &mut script);
        print(format_args!("{}", String::from_utf8_lossy(&script)));
    }
}
