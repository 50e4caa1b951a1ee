//! `quorate strong-databases`: chooses whether databases 1 and 2 of a running cluster are strong.

use clap::{Args, ValueEnum};
use client::{Info, Remote, Target, Value};
use serde_json::json;
use tool::{Failure, output::print};

use super::request::{call, choose_node, with_json_error};
use crate::cli::login::CommonFlags;

const EXAMPLES: &str = "\
Examples:
  quorate strong-databases all db1:9000          make databases 1 and 2 strong, if they are empty
  quorate strong-databases all db1:9000 --yes    the same if they have keys

The cluster stores the value, for all members and shards and across restarts. It takes precedence
over the flag --strong-databases. Clients that have selected database 1 or 2 are disconnected, so
that they select it again.

No key is deleted or moved, but the numbers 1 and 2 then name other databases. If they have keys,
the command says how to reach those afterwards, and changes nothing without --yes.

Exit code 0: the cluster has the value. 1: a node did not answer. 2: refused.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StrongDatabases {
    /// Choose which databases are strong: all or default
    #[arg(value_enum)]
    which: Mode,

    /// Ask one of these nodes [default: localhost:9000]
    #[arg(value_name = "HOST:PORT,...")]
    nodes: Option<String>,

    /// Switch although databases 1 and 2 have keys
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// 0 to 15, as Redis applications expect
    All,
    /// 0 and 3 to 15; database 1 has the level quorum, and database 2 eventual
    Default,
}

impl Mode {
    const fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Default => "default",
        }
    }

    /// Describes what switching to this value does to the existing keys. `first` and `second` are the numbers of keys
    /// in databases 1 and 2.
    fn effect_on(self, [first, second]: [i64; 2], node: &Target) -> String {
        let counts = format!("keys in database 1: {first}, in database 2: {second}");
        match self {
            Self::All => {
                let used = [(first, " --only-db quorum=1"), (second, " --only-db eventual=2")];
                let flags: String = used.iter().filter(|it| it.0 > 0).map(|it| it.1).collect();
                format!(
                    "{counts}. They stay at the levels quorum and eventual, where SELECT quorum and SELECT eventual \
                     reach them. Clients that select 1 or 2 get strong databases without these keys. To copy them \
                     there after the switch: quorate backup --from {node} - | quorate restore - --to {node}{flags}"
                )
            }
            Self::Default => format!(
                "{counts}. They are kept, but can't be selected until you switch back to all. Clients that select 1 \
                 or 2 get the levels quorum and eventual, without these keys"
            ),
        }
    }
}

impl StrongDatabases {
    pub(crate) fn run(self) -> Result<(), Failure> {
        with_json_error(self.common.json, self.switch())
    }

    fn switch(&self) -> Result<(), Failure> {
        let mut remote = choose_node(self.nodes.as_slice(), &self.common.login)?;
        let (node, options) = (remote.address.clone(), remote.options.clone());
        let wanted = self.which.name();
        let info = Info::parse(&call(&node, &options, &["INFO", "strong"])?);
        let previous = info.field("strong_databases");
        let previous =
            previous.ok_or_else(|| Failure::Refused(format!("{node} is not a quorate node")))?;
        let keys = if previous == wanted {
            [0, 0]
        } else {
            [count_keys(&mut remote, "1")?, count_keys(&mut remote, "2")?]
        };
        let effect = (keys != [0, 0]).then(|| self.which.effect_on(keys, &node));
        if let Some(effect) = effect.as_ref().filter(|_| !self.yes) {
            return Err(Failure::Refused(format!(
                "nothing was changed; add --yes to switch. There are {effect}"
            )));
        }
        call(&node, &options, &["STRONGDATABASES", wanted])?;
        if self.common.json {
            let report = json!({ "previous": previous, "strong_databases": wanted, "keys_left_behind": keys });
            print(format_args!("{report}\n"));
        } else if previous == wanted {
            print(format_args!("strong-databases is {wanted}, as before\n"));
        } else {
            let effect = effect.map_or_else(
                || "Databases 1 and 2 had no keys".into(),
                |it| format!("There were {it}"),
            );
            print(format_args!("strong-databases is {wanted} now. {effect}\n"));
        }
        Ok(())
    }
}

fn count_keys(remote: &mut Remote, db: &str) -> Result<i64, Failure> {
    let selected = remote.request(&["SELECT", db])?;
    match if selected.error().is_some() { selected } else { remote.request(&["DBSIZE"])? } {
        Value::Integer(count) => Ok(count),
        other => {
            let node = &remote.address;
            let why = other.error().unwrap_or("the reply is not a number");
            Err(Failure::Remote(format!("{node} can't count the keys of database {db}: {why}")))
        }
    }
}
