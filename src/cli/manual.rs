//! `quorate manual DIR`: writes the man pages.

use std::{fs, path::PathBuf};

use clap::{Args, Command};
use clap_mangen::{
    Man,
    roff::{Roff, roman},
};
use tool::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate manual ~/.local/share/man/man1      then: man quorate, man quorate-backup";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Manual {
    /// Write the pages into this directory, which is created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Manual {
    pub(crate) fn run(self, command: Command) -> Result<(), Failure> {
        let mut command = command.disable_help_subcommand(true);
        command.build();
        self.write_all(&command).map_err(|error| {
            Failure::Refused(format!("can't write to {}: {error}", self.directory.display()))
        })
    }

    /// Writes the page of a command, and those of its subcommands.
    fn write_all(&self, command: &Command) -> std::io::Result<()> {
        self.write(command)?;
        command.get_subcommands().try_for_each(|subcommand| self.write_all(subcommand))
    }

    fn write(&self, command: &Command) -> std::io::Result<()> {
        let man = Man::new(command.clone().after_help(None::<&str>))
            .source(concat!("quorate ", env!("CARGO_PKG_VERSION")));
        let mut page = Vec::new();
        man.render(&mut page)?;
        // The examples are written verbatim, because as running text they would lose their columns.
        if let Some(notes) = command.get_after_help() {
            let mut roff = Roff::new();
            roff.control("SH", ["NOTES"]).control("nf", []).text([roman(notes.to_string())]);
            roff.to_writer(&mut page)?;
        }
        fs::create_dir_all(&self.directory)?;
        fs::write(self.directory.join(man.get_filename()), page)
    }
}
