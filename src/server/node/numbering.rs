//! Decides whether the numbers 1 and 2 name strong databases, or the levels `quorum` and `eventual`.
//!
//! The first of these sources that applies gives the answer:
//!
//! 1. The value that the cluster has stored, as a record in the database of users. The command STRONGDATABASES stores
//!    it, and so does a cluster that runs with `auto` and has 16 strong databases.
//! 2. The flag `--strong-databases`, unless that is `auto`.
//! 3. With `auto`, the value in this node's own log or backup.
//! 4. With `auto` and an empty directory, the value of a member that has decided. If the cluster forms without such a
//!    member, it is new and gets 16 strong databases.

use base::{
    record::Db,
    shards::Catalog,
    time::{Instant, Millis},
};
use data::store::Store;

/// The record that STRONGDATABASES writes.
pub(crate) const SWITCHED_KEY: &[u8] = b"\0databases ";
/// The record that nodes with `auto` write. It has its own key so that it can never overwrite a value set by
/// STRONGDATABASES.
pub const INITIAL_KEY: &[u8] = b"\0initial databases ";
/// Both records, the one that takes precedence first.
pub(crate) const KEYS: [&[u8]; 2] = [SWITCHED_KEY, INITIAL_KEY];

/// How long the status keeps reporting that database 1 or 2 has refused a request.
pub(crate) const REFUSALS_SHOWN_FOR: Millis = Millis(10 * 60_000);

/// The value of the flag `--strong-databases`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum StrongDatabases {
    /// The numbers 1 and 2 name the levels `quorum` and `eventual`.
    #[default]
    Default,
    /// All 16 numbers name strong databases.
    All,
    /// `All` for a new cluster. An existing cluster keeps what it has.
    Auto,
}

/// What a node finds in its data directory at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// The directory has never been part of a cluster, and has no keys.
    Empty,
    /// The directory is damaged, and may have lost the log entry with the latest value.
    Damaged {
        were_all_strong: bool,
    },
    Used {
        were_all_strong: bool,
    },
}

/// The value that the first shard asks a cluster to adopt before that cluster becomes a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Proposal {
    pub(crate) all_are_strong: bool,
    /// Whether the first shard has stored the value, instead of taking it from its flags.
    pub(crate) is_stored: bool,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Numbering {
    flag: StrongDatabases,
    /// Whether all databases are strong, as long as the cluster has stored no value.
    own: bool,
    /// Whether `own` is provisional. It then changes to the value of the first member that has decided.
    is_undecided: bool,
    stored: Option<bool>,
    /// When database 1 or 2 last refused a request that a strong database would have run.
    refused_at: Option<Instant>,
}

impl Numbering {
    pub(crate) fn set_flag(&mut self, flag: StrongDatabases) {
        self.flag = flag;
        self.own = flag == StrongDatabases::All;
    }

    /// With `auto`, sets this node's value from the contents of its directory. Called after the log is replayed.
    pub(crate) fn on_recovered(&mut self, contents: Contents) {
        if self.flag == StrongDatabases::Auto {
            (self.own, self.is_undecided) = match contents {
                Contents::Empty => (true, true),
                Contents::Damaged { were_all_strong } => (were_all_strong, true),
                Contents::Used { were_all_strong } => (were_all_strong, false),
            };
        }
    }

    /// Reads the value that the cluster has stored. Outside the first shard, the catalog (the copy of the first shard's
    /// users and settings) takes precedence.
    pub(crate) fn read_stored(&mut self, catalog: Option<&Catalog>, store: &Store) {
        let of_first_shard = KEYS.into_iter().find_map(|key| catalog?.value(key));
        let of_this_shard = || KEYS.into_iter().find_map(|key| store.get(Db::USERS, key)?.value);
        self.stored =
            of_first_shard.or_else(of_this_shard).map(|value| value == name(true).as_bytes());
    }

    /// Adopts the value of a member that has decided, if this node is still undecided.
    pub(crate) const fn on_member_decided(&mut self, all_are_strong: bool) {
        if self.is_undecided {
            self.own = all_are_strong;
            self.is_undecided = false;
        }
    }

    /// Makes this node's value final. Called when the cluster is bootstrapped and this node has heard from all members.
    pub(crate) const fn on_all_reported(&mut self) {
        self.is_undecided = false;
    }

    pub(crate) const fn on_refusal(&mut self, now: Instant) {
        self.refused_at = Some(now);
    }

    pub(crate) fn all_are_strong(&self) -> bool {
        self.stored.unwrap_or(self.own)
    }

    pub(crate) const fn is_stored(&self) -> bool {
        self.stored.is_some()
    }

    pub(crate) const fn is_undecided(&self) -> bool {
        self.is_undecided && self.stored.is_none()
    }

    pub(crate) fn is_auto(&self) -> bool {
        self.flag == StrongDatabases::Auto
    }

    /// Whether this node should store the value once all members agree, so that members without the flag get it too.
    pub(crate) fn wants_to_store(&self) -> bool {
        self.is_auto() && self.own && self.stored.is_none()
    }

    /// Whether an empty cluster changes its value in order to become a shard.
    pub(crate) fn accepts(&self, proposal: Proposal) -> bool {
        match self.flag {
            StrongDatabases::Auto => true,
            StrongDatabases::Default => proposal.is_stored,
            StrongDatabases::All => false,
        }
    }

    /// Whether the flag asks for 16 strong databases, and the cluster was switched to `default`.
    pub(crate) fn overrides_flag(&self) -> bool {
        self.flag == StrongDatabases::All && self.stored == Some(false)
    }

    /// Whether a request was refused recently that 16 strong databases would have served.
    pub(crate) fn has_recent_refusal(&self, now: Instant) -> bool {
        !self.all_are_strong() && self.refused_at.is_some_and(|at| now < at + REFUSALS_SHOWN_FOR)
    }
}

/// Returns the error for STRONGDATABASES while a member is unreachable.
pub(crate) fn needs_member(name: impl std::fmt::Display) -> String {
    format!("NOREPLICAS the switch needs all members, and {name} is unreachable; nothing changed")
}

/// Returns the value as it is spelled in the flag, in INFO and in the records.
pub(crate) const fn name(all_are_strong: bool) -> &'static str {
    if all_are_strong { "all" } else { "default" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::Version;

    fn started(flag: StrongDatabases, contents: Contents) -> Numbering {
        let mut numbering = Numbering::default();
        numbering.set_flag(flag);
        numbering.on_recovered(contents);
        numbering
    }

    #[test]
    fn only_an_undecided_node_with_auto_follows_a_member() {
        use StrongDatabases::{All, Auto, Default};
        for (flag, contents, at_start, after_a_member_without) in [
            (Auto, Contents::Empty, true, false),
            (Auto, Contents::Damaged { were_all_strong: true }, true, false),
            (Auto, Contents::Used { were_all_strong: true }, true, true),
            (Auto, Contents::Used { were_all_strong: false }, false, false),
            (All, Contents::Empty, true, true),
            (Default, Contents::Used { were_all_strong: true }, false, false),
        ] {
            let mut numbering = started(flag, contents);
            assert_eq!(numbering.all_are_strong(), at_start, "{flag:?} {contents:?}");
            numbering.on_member_decided(false);
            numbering.on_member_decided(true);
            assert_eq!(numbering.all_are_strong(), after_a_member_without, "{flag:?} {contents:?}");
        }
    }

    #[test]
    fn a_switch_overrides_the_flag_and_a_later_initial_value() {
        let mut catalog = Catalog::default();
        catalog.merge(SWITCHED_KEY, Version::from_bits(1), Some(b"default"));
        catalog.merge(INITIAL_KEY, Version::from_bits(2), Some(b"all"));
        let mut numbering = started(StrongDatabases::All, Contents::Empty);
        numbering.read_stored(Some(&catalog), &Store::new(16, 0, 0));
        assert!(!numbering.all_are_strong() && numbering.overrides_flag());
    }

    #[test]
    fn a_refusal_is_reported_for_ten_minutes() {
        let mut numbering = Numbering::default();
        numbering.on_refusal(Instant::ZERO);
        assert!(numbering.has_recent_refusal(Instant::ZERO + Millis(599_999)));
        assert!(!numbering.has_recent_refusal(Instant::ZERO + Millis(600_000)));
    }
}
