//! A database of a cluster, such as the one that `restore --to` or `import` writes a key to.

use base::record::Db;
use data::store::strong::StrongDb;
use tool::Failure;

use crate::Targets;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// [`Db::QUORUM`] or [`Db::EVENTUAL`].
    Level(Db),
    /// The strong database with this number.
    Numbered(u8),
}

impl Destination {
    /// Database 0, which a new connection has selected.
    pub const STRONG: Self = Self::Numbered(0);

    /// The levels besides the strong one, each with the number that selects it.
    pub const LEVELS: [(u64, Db); 2] = [
        (Db::QUORUM.select_number() as u64, Db::QUORUM),
        (Db::EVENTUAL.select_number() as u64, Db::EVENTUAL),
    ];

    /// Parses a database number or the name of a level.
    pub fn parse(word: &str) -> Option<Self> {
        match Db::ALL.into_iter().find(|db| db.name() == word) {
            Some(Db::STRONG) => Some(Self::STRONG),
            Some(level) => Some(Self::Level(level)),
            None => Self::of_number(word.parse().ok()?),
        }
    }

    /// Returns the database that SELECT chooses for a number.
    pub fn of_number(number: u64) -> Option<Self> {
        match Self::LEVELS.into_iter().find(|(own, _)| *own == number) {
            Some((_, level)) => Some(Self::Level(level)),
            None => StrongDb::new(number.try_into().ok()?).map(|db| Self::Numbered(db.number())),
        }
    }

    /// Returns the database in the URLs of `--to`. Database 0 counts as not specified, because most Redis URLs end in
    /// `/0`.
    pub fn from_url(to: &Targets) -> Result<Option<Self>, Failure> {
        let parse = |number: u16| {
            Self::of_number(number.into()).ok_or_else(|| {
                Failure::Refused(format!(
                    "--to names database {number}, but there are only 0 to 15, 1001 and 1002"
                ))
            })
        };
        to.database().filter(|number| *number != 0).map(parse).transpose()
    }

    /// Returns the database given by a flag, or else the one in the URLs. Fails if both are given and differ.
    pub fn either(
        from_flag: Option<Self>,
        from_url: Option<Self>,
    ) -> Result<Option<Self>, Failure> {
        match from_flag.zip(from_url) {
            Some((flag, url)) if flag != url => Err(Failure::Refused(format!(
                "--to names database {}, but keys are to go into database {}; leave out one of the two",
                url.number(),
                flag.number()
            ))),
            Some(_) | None => Ok(from_flag.or(from_url)),
        }
    }

    /// Returns the argument for SELECT: the database's number, or the name of a level.
    pub fn number(self) -> String {
        match self {
            Self::Level(db) => db.name().to_owned(),
            Self::Numbered(number) => number.to_string(),
        }
    }

    pub const fn is_strong(self) -> bool {
        matches!(self, Self::Numbered(_))
    }

    /// Whether this is database 1 or 2, which a cluster refuses while its [numbers are closed](crate::numbers).
    pub const fn may_be_closed(self) -> bool {
        matches!(self, Self::Numbered(1 | 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_and_their_own_numbers_mean_levels() {
        for (word, expected) in [
            ("1", Some(Destination::Numbered(1))),
            ("2", Some(Destination::Numbered(2))),
            ("strong", Some(Destination::STRONG)),
            ("quorum", Some(Destination::Level(Db::QUORUM))),
            ("1001", Some(Destination::Level(Db::QUORUM))),
            ("1002", Some(Destination::Level(Db::EVENTUAL))),
            ("16", None),
            ("257", None),
            ("1000", None),
        ] {
            assert_eq!(Destination::parse(word), expected, "{word}");
        }
    }
}
