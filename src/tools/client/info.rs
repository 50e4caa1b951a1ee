//! The reply to INFO, of a node or of another server.
//!
//! The members of a cluster are read from here and not from STATUSJSON, which the users for backups may not run.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use base::{record::Db, shards::ShardId};

use crate::{
    connection::Connection, destination::Destination, replies::ShardList, target::Target,
    value::Value,
};

/// The fields of a reply to INFO, by name.
#[derive(Clone, Debug)]
pub struct Info(BTreeMap<String, String>);

/// Another member, as a node sees it.
#[derive(Clone, Copy, Debug)]
pub struct Peer<'a> {
    pub name: &'a str,
    pub is_linked: bool,
    /// Number of bytes that the member has not acknowledged.
    pub lag_bytes: Option<u64>,
    /// Number of log entries that the member lacks, if the reporting node is the leader.
    pub lag_entries: Option<u64>,
    /// Whether the member lacks more than those bytes, and needs a repair pass or a snapshot.
    pub is_behind: bool,
}

impl Info {
    pub fn parse(text: &str) -> Self {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Reads a reply. An error reply has no fields.
    pub fn of(reply: &Value) -> Self {
        Self::parse(&reply.lossy_text())
    }

    /// Asks a node. Fails for a server that does not list the members of a cluster.
    pub fn of_node(connection: &mut Connection) -> io::Result<Self> {
        let info = Self::of(&connection.call_checked(&["INFO"])?);
        if info.members().is_empty() {
            // Redis, or a node that is loading, refuses this command with a better reason.
            connection.call_checked(&["STATUS"])?;
            return Err(io::Error::other("INFO lists no members"));
        }
        Ok(info)
    }

    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// Returns the number named `part` in a field like `count=3,p50=17`.
    pub fn part(&self, name: &str, part: &str) -> Option<u64> {
        self.text_part(name, part)?.parse().ok()
    }

    /// Returns the number of keys in each database that has some.
    pub fn keyspace(&self) -> BTreeMap<u64, u64> {
        let keys = |db| Some((db, self.part(&format!("db{db}"), "keys")?));
        self.numbered("db").filter_map(keys).filter(|(_, keys)| *keys > 0).collect()
    }

    /// Whether this is a node whose [numbers 1 and 2](crate::numbers) are closed.
    pub fn has_closed_numbers(&self) -> bool {
        self.field("strong_databases") == Some("default")
    }

    /// Returns the number of keys at each level that has some, by the number that selects it. Only a node has levels.
    pub fn levels(&self) -> BTreeMap<u64, u64> {
        let keys = |(number, level): (u64, Db)| {
            let listed = self.part(&format!("db{number}"), "keys");
            Some((number, listed.or_else(|| self.number(&format!("keys_{}", level.name())))?))
        };
        let levels =
            Destination::LEVELS.into_iter().filter(|_| self.0.contains_key("quorate_version"));
        levels.filter_map(keys).filter(|(_, keys)| *keys > 0).collect()
    }

    /// Like [`Self::keyspace`], without the levels of a node.
    pub fn strong_keyspace(&self) -> BTreeMap<u64, u64> {
        let (mut keyspace, levels) = (self.keyspace(), self.levels());
        let is_old_level = |db| self.has_closed_numbers() && matches!(db, 1 | 2);
        keyspace.retain(|db, _| !levels.contains_key(db) && !is_old_level(*db));
        keyspace
    }

    /// Returns the state of a node: "voting", "recovering" or "not formed".
    pub fn state(&self) -> Option<String> {
        Some(self.field("state")?.replace('_', " "))
    }

    /// Returns the names of all members, in the order of their ids.
    pub fn members(&self) -> Vec<&str> {
        let name = |id| self.peer(id).map(|peer| peer.name).or_else(|| self.field("node"));
        self.numbered("slots_led_by_n").filter_map(name).collect()
    }

    /// Returns the members besides the node itself.
    pub fn peers(&self) -> impl Iterator<Item = Peer<'_>> {
        self.numbered("slots_led_by_n").filter_map(|id| self.peer(id))
    }

    fn peer(&self, id: u64) -> Option<Peer<'_>> {
        let field = format!("peer{id}");
        Some(Peer {
            name: self.text_part(&field, "name")?,
            is_linked: self.text_part(&field, "link") == Some("up"),
            lag_bytes: self.part(&field, "unacknowledged_bytes"),
            lag_entries: self.part(&field, "lag_entries"),
            is_behind: self.part(&field, "behind") == Some(1),
        })
    }

    fn text_part(&self, name: &str, part: &str) -> Option<&str> {
        self.field(name)?.split(',').find_map(|pair| pair.strip_prefix(part)?.strip_prefix('='))
    }

    /// Returns the numbers that follow `prefix` in the names of fields, in ascending order.
    fn numbered(&self, prefix: &str) -> impl Iterator<Item = u64> {
        let numbers = self.0.keys().filter_map(|name| name.strip_prefix(prefix)?.parse().ok());
        BTreeSet::from_iter(numbers).into_iter()
    }
}

/// Returns the addresses of each shard's members. Without shards `target` comes first, since it may be the only address
/// that can be reached from here.
pub fn members_by_shard(
    connection: &mut Connection,
    target: &Target,
) -> io::Result<BTreeMap<Option<ShardId>, Vec<String>>> {
    let info = Info::of_node(connection)?;
    if info.number("shard_id").is_none() {
        let (own, all) = (target.to_string(), info.members());
        let others = all.iter().map(|name| (*name).to_owned());
        let others = Vec::from_iter(others.filter(|name| all.len() > 1 && *name != own));
        return Ok(BTreeMap::from([(None, [vec![own], others].concat())]));
    }
    let list: ShardList = connection.call_checked(&["SHARDS", "JSON"])?.parse_json()?;
    Ok(list.shards.into_iter().map(|shard| (Some(ShardId(shard.id)), shard.members)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_in_the_order_of_their_ids() {
        let info = Info::parse(
            "node:b:1\npeer10:name=[::1]:1,link=up\npeer2:name=a:1,link=down\npeer4:name=removed:1\n\
             slots_led_by_n2:0\nslots_led_by_n3:0\nslots_led_by_n10:0",
        );
        assert_eq!(info.members(), ["a:1", "b:1", "[::1]:1"]);
    }

    #[test]
    fn only_a_node_has_levels() {
        let keyspace = "db0:keys=7\ndb1:keys=1\ndb1001:keys=3\n";
        let node = Info::parse(&format!("{keyspace}quorate_version:1\nkeys_eventual:4"));
        assert_eq!(node.levels(), BTreeMap::from([(1001, 3), (1002, 4)]));
        assert_eq!(node.strong_keyspace(), BTreeMap::from([(0, 7), (1, 1)]));
        let redis = Info::parse(keyspace);
        assert_eq!((redis.levels().len(), redis.strong_keyspace().len()), (0, 3));
    }

    #[test]
    fn the_keyspace_has_the_databases_with_keys() {
        let info = Info::parse(
            "db0:keys=7,expires=1\r\ndb0_sizes:keys=3\r\ndb1:keys=0\r\ndb20:keys=2\r\n",
        );
        assert_eq!(info.keyspace(), BTreeMap::from([(0, 7), (20, 2)]));
    }
}
