//! The flag `--db` of `quorate backup` and `quorate restore`.

use base::record::Db;
use clap::ValueEnum;

/// [`Db`] as the value of a flag. 0 stands for all strong databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum DbFlag {
    #[value(name = "0", alias = "strong")]
    Strong,
    #[value(name = "1", alias = "quorum")]
    Quorum,
    #[value(name = "2", alias = "eventual")]
    Eventual,
}

impl DbFlag {
    /// Returns the databases that these flags name, or all if there are none.
    pub(crate) fn wanted(flags: &[Self]) -> Vec<Db> {
        let named = |db: &Db| flags.is_empty() || flags.iter().any(|flag| flag.db() == *db);
        Db::ALL.into_iter().filter(named).collect()
    }

    const fn db(self) -> Db {
        match self {
            Self::Strong => Db::STRONG,
            Self::Quorum => Db::QUORUM,
            Self::Eventual => Db::EVENTUAL,
        }
    }
}
