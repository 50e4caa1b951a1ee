//! `quorate config`: prints the settings that a node would have, and checks them as a start would.

use std::ffi::OsString;

use clap::Args;
use os::tls::Tls;
use serde_json::{Map, Value, json};
use tool::{
    Failure,
    output::print,
    table::{self, Column},
};

use super::{
    LoadedSettings,
    setting::{Origin, Setting},
};

const EXAMPLES: &str = "\
Examples:
  quorate config                                       all settings with their defaults
  quorate config --config /etc/quorate/quorate.toml    check a file, and the files that it names
  quorate config 9000 --max-memory 2gb --json

Flags override variables, which override the file.
With exit code 2 a node would refuse to start.";

/// Maximum width to which the column of values is padded.
const ALIGNED_MAX: usize = 40;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Show {
    /// Print JSON
    #[arg(long)]
    json: bool,

    /// The port and flags, as for a node
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<OsString>,
}

impl Show {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        self.json |= self.flags.extract_if(.., |flag| flag == "--json").count() > 0;
        // Without arguments the defaults are only listed, so a missing port is not an error.
        let mut loaded =
            LoadedSettings::with_port(&self.flags, self.flags.is_empty().then_some("0"))?;
        loaded.warn_of_mistakes();
        loaded.flags.logs.check()?;
        let port = loaded.flags.node.port;
        let (config, mut access) =
            loaded.flags.network.resolve(&loaded.flags.node, &loaded.flags.standby)?;
        loaded.flags.add_client_ports(&config, port, &mut access)?;
        if let Some(tls) = &access.tls {
            Tls::read(tls, &config.into_members(port)).map_err(Failure::refused)?;
        }
        for Setting { name, value, origin } in &mut loaded.all {
            match name.as_str() {
                "data" if port != 0 => *value = loaded.flags.node.directory(port).into(),
                "port" if *origin == Origin::Default => value.clear(),
                _ => {}
            }
        }
        print(format_args!(
            "{}",
            if self.json { as_json(&loaded.all) } else { as_table(&loaded.all) }
        ));
        Ok(())
    }
}

fn as_json(all: &[Setting]) -> String {
    let entry = |Setting { name, value, origin }: &Setting| {
        let value = (!value.is_empty()).then(|| value.to_string_lossy());
        (name.clone(), json!({ "value": value, "origin": origin.to_string() }))
    };
    format!("{}\n", Value::from(all.iter().map(entry).collect::<Map<_, _>>()))
}

fn as_table(all: &[Setting]) -> String {
    let columns = [Column::LEFT, Column::LEFT.within(0..=ALIGNED_MAX), Column::LEFT];
    let row = |Setting { name, value, origin }: &Setting| {
        let value = if value.is_empty() {
            "-".to_owned()
        } else {
            value.to_string_lossy().escape_debug().to_string()
        };
        [name.clone(), value, origin.to_string()]
    };
    table::lines(&columns, &Vec::from_iter(all.iter().map(row)), "  ").join("\n") + "\n"
}
