//! The database that `restore --to` or `import` writes a key to.

use base::record::Db;
use data::store::strong::StrongDb;
use tool::Failure;

use crate::Targets;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// [`Db::QUORUM`] or [`Db::EVENTUAL`], whatever the numbers 1 and 2 mean in the cluster.
    Level(Db),
    /// The database with this number in the cluster, whatever its level.
    Numbered(u8),
}

impl Destination {
    /// Database 0, which a new connection has selected.
    pub const STRONG: Self = Self::Numbered(0);

    /// Parses a database number or the name of a level.
    pub fn parse(word: &str) -> Option<Self> {
        match Db::ALL.into_iter().find(|db| db.name() == word) {
            Some(Db::STRONG) => Some(Self::STRONG),
            Some(level) => Some(Self::Level(level)),
            None => StrongDb::new(word.parse().ok()?).map(|db| Self::Numbered(db.number())),
        }
    }

    /// Returns the database in the URLs of `--to`. Database 0 counts as not specified, because most Redis URLs end in
    /// `/0`.
    pub fn from_url(to: &Targets) -> Result<Option<Self>, Failure> {
        let parse = |number: u16| {
            Self::parse(&number.to_string()).ok_or_else(|| {
                Failure::Refused(format!(
                    "--to names database {number}, but there are only 0 to 15"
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

    /// Returns whether the database is strong, or `None` for the numbers 1 and 2, which are strong only in some
    /// clusters.
    pub fn is_strong(self) -> Option<bool> {
        match self {
            Self::Level(_) => Some(false),
            Self::Numbered(number) => {
                (![Db::QUORUM, Db::EVENTUAL].map(Db::number).contains(&number)).then_some(true)
            }
        }
    }

    /// Returns whether the two can be the same database, depending on the cluster.
    pub fn may_be(self, other: Self) -> bool {
        self.usual_number() == other.usual_number()
    }

    /// Returns the number that the database has in a cluster whose databases 1 and 2 are not strong.
    pub const fn usual_number(self) -> u8 {
        match self {
            Self::Level(db) => db.number(),
            Self::Numbered(number) => number,
        }
    }
}
