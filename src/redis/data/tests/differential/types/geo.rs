//! Tests the geo commands with points in one town, all over the earth, and at the edges of the map.
//!
//! No two members are at the same point, because Redis leaves their order unspecified.

use base::{proto::Stored, rng::Rng};

use super::{
    Forms, check, of,
    sorted_sets::{ask, text},
};
use crate::{
    command::Spec,
    host::{Host, Words, store},
    server::Reply,
    words,
};

const COMMANDS: &str = "GEOADD <k> <place> [place*];GEOADD <k> <place> [place*];GEOADD <k> [flag] <place> [place];\
    GEOADD <k> <centre> edge;GEOPOS <k> [m];GEOHASH <k> [m];GEODIST <k> <m> <m> [unit];\
    GEORADIUS <k> <centre> <size> <unit> [option] [store];GEORADIUS_RO <k> <centre> <size> <unit> [option] [store];\
    GEORADIUSBYMEMBER <k> <m> <size> <unit> [option] [store];GEORADIUSBYMEMBER_RO <k> <m> <size> <unit> [option];\
    GEOSEARCH <k> <from> <by> [option];GEOSEARCH <k> <by> [option] <from> [option];GEOSEARCH <k> [part] [part] [part];\
    GEOSEARCHSTORE <k> <k> <from> <by> [option];GEOSEARCHSTORE d <k> <from> <by> STOREDIST [option];\
    ZRANGE d 0 -1 WITHSCORES";

fn word(name: &str, rng: &mut Rng) -> String {
    let mut around = |middle: f64, reach: f64| {
        middle + reach * (rng.below(1 << 40) as f64 / (1_u64 << 39) as f64 - 1.0)
    };
    let choices = match name {
        "town" => return format!("{} {}", around(13.4, 0.1), around(52.5, 0.1)),
        "earth" => return format!("{} {}", around(0.0, 180.0), around(0.0, 85.05)),
        "arctic" => return format!("{} {}", around(0.0, 180.0), around(80.0, 5.05)),
        "m" => return format!("m{}", [rng.below(8), rng.below(500)][rng.below(2) as usize]),
        "length" => return format!("{}e{}", rng.below(100), rng.below(6) as i64 - 2),
        "by" => "BYRADIUS <size> <unit>|bybox <size> <size> <unit>",
        "centre" if rng.below(5) > 0 => "<point>",
        "centre" => "180 3|-180 -7|0 0|9 85.05112878|4 -85.05112878|181 0|0 86|x 0|0 nan|inf 0",
        "flag" => "NX|xx|CH|ch|GT",
        "from" => "FROMMEMBER <m>|fromlonlat <centre>",
        "option" => {
            "WITHDIST|withhash|WITHCOORD|ASC|desc|COUNT 3|count 40|COUNT 5 ANY|ANY|COUNT 0|COUNT x|\
            COUNT 9223372036854775807"
        }
        "part" => "<from>|<by>|<option>",
        "place" => "<point> <m>",
        "point" => "<town>|<earth>|<earth>|<arctic>",
        "size" if rng.below(10) > 0 => "<length>",
        "size" => "0|-1|x|inf|1e300",
        "store" => "STORE <k>|storedist d|STORE",
        "unit" => "m|KM|km|km|km|km|ft|mi|mi|yard",
        _ => unreachable!("{name}"),
    };
    of(choices, rng)
}

/// Normalizes coordinates. Redis 7.2 writes them with 17 decimals, and later versions with as many as they need.
fn level(command: &Words, reply: &mut Reply) {
    reply.items.iter_mut().for_each(|item| level(command, item));
    let is_distance = command[0] != b"ZRANGE"
        && text(reply).rfind('.').is_some_and(|at| at + 5 == text(reply).len());
    if let Ok(number) = text(reply).parse::<f64>()
        && !is_distance
        && command[0] != b"GEOHASH"
    {
        reply.bytes = format!("{}{number:.17}", char::from(reply.bytes[0])).into();
    }
}

#[test]
fn coordinates_have_the_digits_of_redis_7() {
    let host = &mut Host::new(4, 1);
    ask(host, "GEOADD k 13.361389 38.115556 m");
    let reply = ask(host, "GEOPOS k m");
    let point = Vec::from_iter(reply.items[0].items.iter().map(text));
    assert_eq!(point, ["13.36138933897018433", "38.11555639549629859"]);
}

#[test]
fn a_score_that_is_no_geohash_has_no_position() {
    let host = &mut Host::new(4, 1);
    ask(host, "ZADD k -0.5 low 18446744073709551616 high inf top 0 corner");
    for member in ["low", "high", "top"] {
        assert!(ask(host, &format!("GEOPOS k {member}")).items[0].starts_with("*-1"));
        assert!(ask(host, &format!("GEOHASH k {member}")).items[0].starts_with("$-1"));
        assert!(ask(host, &format!("GEODIST k corner {member}")).starts_with("$-1"));
        let reply = ask(host, &format!("GEOSEARCH k FROMMEMBER {member} BYRADIUS 1 km"));
        assert!(reply.starts_with("-ERR could not decode"), "{reply:?}");
    }
    assert_eq!(text(&ask(host, "GEODIST k corner corner")), "0.0000");
}

/// This matters because a user's permissions are checked against the keys that the command table finds.
#[test]
fn the_key_that_is_written_is_the_one_that_the_table_finds() {
    const WORDS: &str = "STORE|store|STOREDIST|COUNT|1|ASC|x";
    let rng = &mut Rng::new(1);
    for _ in 0..2000 {
        let host = &mut Host::new(1, 1);
        ask(host, "GEOADD k 1 1 store");
        let mut line =
            of("GEORADIUS k 1 1 9 km|GEORADIUSBYMEMBER k store 9 km|GEORADIUS_RO k 1 1 9 km", rng);
        (0..rng.below(6)).for_each(|_| line += &format!(" {}", of(WORDS, rng)));
        if ask(host, &line).starts_with("-") {
            continue;
        }
        let stored = &mut Stored::default();
        store(&words(&line), stored);
        let keys = Spec::of(stored.get(0)).expect("a command").keys_of(stored.get(0));
        let named = keys.iter().filter(|(_, access)| access.writes()).map(|(key, _)| *key);
        let written =
            WORDS.split('|').filter(|key| ask(host, &format!("EXISTS {key}")).number() == Some(1));
        assert!(named.eq(written.map(str::as_bytes)), "{line}");
    }
}

#[test]
fn any_goes_on_past_many_places_that_are_too_far() {
    let host = &mut Host::new(4, 1);
    let far = Vec::from_iter((0..20_000).map(|n| format!("10 10 m{n}"))).join(" ");
    ask(host, &format!("GEOADD k {far} 10.5 10.5 near"));
    let mut first = |km| {
        let reply = ask(host, &format!("GEORADIUS k 10.5 10.5 {km} km COUNT 1 ANY"));
        text(&reply.items[0]).to_owned()
    };
    assert_eq!([first(70), first(100)], ["near", "m0"]);
}

mod slow {
    use super::*;

    #[test]
    fn places_are_those_of_redis() {
        check(&Forms {
            name: "geo",
            commands: COMMANDS,
            word,
            level,
            whole: "ZRANGE <k> 0 -1 WITHSCORES",
        });
    }
}
