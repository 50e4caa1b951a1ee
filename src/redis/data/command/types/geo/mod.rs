//! Geo commands. Locations are the members of a [sorted set](super::sorted_sets), with the same scores as in Redis.
//!
//! ```text
//!   score   an integer of 52 bits: the bits of the column and of the row interleaved, the highest first
//!   column  the longitude, from -180 to 180, in 2^26 steps
//!   row     the latitude, from -85.05112878 to 85.05112878, in 2^26 steps
//! ```
//! So the locations in a cell of any coarser grid form one range of scores.

mod grid;

mod area;
mod locations;
mod query;
mod search;

use crate::command::spec::{Spec, rows};
use query::SearchCommand;
use search::search;

const RADIUS: SearchCommand = SearchCommand::Radius { may_store: true };
const MEMBER: SearchCommand = SearchCommand::Member { may_store: true };

pub(in crate::command) const ROWS: &[Spec] = rows! { Geo
    "geoadd" -5 [1 0 1 Change] "write denyoom" "geo"
        "GEOADD key [options] lon lat member ..." "Add members to a geospatial index; options: NX, XX, CH"
        locations::geoadd;
    "geopos" -2 [1 0 1 Read] "readonly" "geo"
        "GEOPOS key [member ...]" "Return the longitude and latitude of members"
        locations::geopos;
    "geohash" -2 [1 0 1 Read] "readonly" "geo"
        "GEOHASH key [member ...]" "Return the geohashes of members"
        locations::geohash;
    "geodist" -4 [1 0 1 Read] "readonly" "geo"
        "GEODIST key member member [M|KM|FT|MI]" "Return the distance between two members"
        locations::geodist;
    "geosearch" -7 [1 0 1 Read] "readonly" "geo"
        "GEOSEARCH key centre shape [options]"
        "Find members in an area; centre is FROMMEMBER or FROMLONLAT, shape is BYRADIUS or BYBOX"
        |tx, args, reply| search(tx, args, SearchCommand::Search, reply);
    "geosearchstore" -8 [1 0 1 Overwrite, 2 0 1 Read] "write denyoom" "geo"
        "GEOSEARCHSTORE to from centre shape ..."
        "Like GEOSEARCH, but store the members; STOREDIST stores their distances as scores"
        |tx, args, reply| search(tx, args, SearchCommand::SearchStore, reply);
    "georadius" -6 [1 0 1 Read, 6 0 1 Overwrite "STORE", 6 0 1 Overwrite "STOREDIST"] "write denyoom movablekeys" "geo"
        "GEORADIUS key lon lat radius unit ..." "Find the members within a radius of a point; STORE saves them in a key"
        |tx, args, reply| search(tx, args, RADIUS, reply), |args| RADIUS.keys(args);
    "georadius_ro" -6 [1 0 1 Read] "readonly" "geo"
        "GEORADIUS_RO key lon lat radius unit ..." "Like GEORADIUS, but without STORE"
        |tx, args, reply| search(tx, args, SearchCommand::Radius { may_store: false }, reply);
    "georadiusbymember" -5 [1 0 1 Read, 5 0 1 Overwrite "STORE", 5 0 1 Overwrite "STOREDIST"]
        "write denyoom movablekeys" "geo"
        "GEORADIUSBYMEMBER key member radius unit" "Like GEORADIUS, but around a member"
        |tx, args, reply| search(tx, args, MEMBER, reply), |args| MEMBER.keys(args);
    "georadiusbymember_ro" -5 [1 0 1 Read] "readonly" "geo"
        "GEORADIUSBYMEMBER_RO key member r unit" "Like GEORADIUSBYMEMBER, but without STORE"
        |tx, args, reply| search(tx, args, SearchCommand::Member { may_store: false }, reply);
};
