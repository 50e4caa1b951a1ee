//! Generates random requests on a few keys, with valid and invalid arguments.

use super::host::{Ask, Words, store};
use crate::{command::Spec, store::strong::StrongDb};
use base::{proto::Stored, rng::Rng};

pub(crate) const KEYS: [&str; 7] = ["a", "b", "c", "{a}x", "", "key with spaces", "float"];
pub(crate) const DATABASES: [u8; 3] = [0, 3, 15];

/// A script that calls the commands in its arguments, each preceded by its number of words, and returns their replies.
const SCRIPT: &str = "local replies, at = {}, 1
while at <= #ARGV do
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
return replies";

/// Command templates. A name in angle brackets is expanded by [`Drawing::word`]. A name in square brackets stands for
/// any number of options.
const COMMANDS: &str = "\
    GET <k>;GETDEL <k>;STRLEN <k>;TYPE <k>;INCR <k>;DECR <k>;INCRBY <k> <n>;DECRBY <k> <n>;\
    SET <k> <v>;SET <k> <v>;SET <k> <v>;SET <k> <v> [set];SET <k> <v> [set];SET <k> <v> EX <span>;\
    SETNX <k> <v>;GETSET <k> <v>;SETEX <k> <span> <v>;PSETEX <k> <span> <v>;GETEX <k> [getex];\
    MGET <k> [key];MSET <k> <v> [pair];MSET <k> <v> [pair];MSETNX <k> <v> [pair];\
    SET float <f>;INCRBYFLOAT float <f>;APPEND <k> <v>;SETRANGE <k> <at> <v>;\
    GETRANGE <k> <at> <at>;SUBSTR <k> <at> <n>;GETBIT <k> <at>;SETBIT <k> <at> <bit>;\
    BITCOUNT <k>;BITCOUNT <k> <at> <at> [unit];LCS <k> <k> [lcs];\
    EXPIRE <k> <span> [when];PEXPIRE <k> <span> [when];EXPIREAT <k> <time> [when];PEXPIREAT <k> <time> [when];\
    TTL <k>;PTTL <k>;EXPIRETIME <k>;PEXPIRETIME <k>;PERSIST <k>;\
    DEL <k> [key];UNLINK <k>;EXISTS <k> [key];TOUCH <k> [key];RENAME <k> <k>;RENAMENX <k> <k>;\
    COPY <k> <k> [copy];COPY <k> <k> DB <db> [copy];MOVE <k> <db>;SWAPDB <db> <db>;\
    KEYS <glob>;SCAN 0 COUNT 1000 [scan];SELECT <db>;SELECT <db>;PING;ECHO <v>";
const RARE: &str = "FLUSHDB;FLUSHDB [flush];FLUSHALL [flush];SCAN x;SCAN 0 COUNT 0";
/// Templates of the commands that need Redis 8.4.
const RECENT: &str = "DIGEST <k>;DELEX <k>;DELEX <k> <if> <v>;SET <k> <v> [set] <if> <v>";

const VALUES: &str =
    "|a|10|-5|3.25|1e3| 5|007|hello world|\0\u{ff}\r\n|9223372036854775807|-9223372036854775808";
const NUMBERS: &str =
    "0|1|-1|5|-100|x||1.5|+1|9223372036854775807|-9223372036854775808|9223372036854775808";

pub(crate) struct Drawing {
    pub(crate) rng: Rng,
    pub(crate) has_recent: bool,
    /// Whether times to live are a few milliseconds rather than years.
    pub(crate) is_brief: bool,
}

impl Drawing {
    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.rng.below(100) < percent
    }

    pub(crate) fn db(&mut self) -> StrongDb {
        StrongDb::new(DATABASES[self.rng.below(3) as usize]).expect("a database")
    }

    /// Generates a command, a script or a transaction. Also returns the commands inside it.
    pub(crate) fn ask(&mut self) -> (Ask, Vec<Words>) {
        match self.rng.below(10) {
            0 => {
                let commands = self.nested();
                (Ask::One(script(SCRIPT, &commands)), commands)
            }
            1 => {
                let mut commands = self.nested();
                commands.retain(|words| called(words).is_some());
                (Ask::Multi(Vec::new(), commands.clone()), commands)
            }
            _ => loop {
                let words = self.command();
                if !["SELECT", "PING", "ECHO"].iter().any(|name| name.as_bytes() == words[0]) {
                    break (Ask::One(words.clone()), vec![words]);
                }
            },
        }
    }

    /// Generates the commands for a transaction or a script.
    pub(crate) fn nested(&mut self) -> Vec<Words> {
        let commands = (0..self.rng.below(8)).map(|_| self.command());
        commands.filter(|words| words[0] != b"FLUSHALL").collect()
    }

    /// Generates a command, sometimes with one argument too many or too few.
    fn command(&mut self) -> Words {
        let forms = match self.rng.below(100) {
            0 => RARE,
            1..8 if self.has_recent => RECENT,
            _ => COMMANDS,
        };
        let (form, mut words) = (self.of(forms, ';'), Vec::new());
        self.expand(form, &mut words);
        if self.chance(2) {
            words.push(b"more".to_vec());
        } else if self.chance(2) && words.len() > 1 {
            words.pop();
        }
        words
    }

    fn expand(&mut self, form: &'static str, words: &mut Words) {
        for word in form.split(' ') {
            let options = match word {
                "[copy]" => "REPLACE|replace|DB <db>|DB|other",
                "[flush]" => "ASYNC|sync|soon",
                "[getex]" => "PERSIST|EX <span>|px <span>|EXAT <time>|PXAT <time>|KEEPTTL",
                "[key]" => "<k>",
                "[lcs]" => "LEN|IDX|idx|WITHMATCHLEN|MINMATCHLEN <at>",
                "[pair]" => "<k> <v>",
                "[scan]" => "MATCH <glob>|TYPE string|TYPE list|MATCH",
                "[set]" => "NX|xx|GET|KEEPTTL|EX <span>|px <span>|EXAT <time>|PXAT <time>|other",
                "[unit]" => "BIT|byte|bits",
                "[when]" => "NX|XX|GT|lt|maybe",
                _ => {
                    words.push(self.word(word).into_bytes());
                    continue;
                }
            };
            while self.chance(50) {
                let option = self.of(options, '|');
                self.expand(option, words);
            }
        }
    }

    fn word(&mut self, word: &'static str) -> String {
        let choices = match word {
            // Around the size above which a record gets an allocation of its own.
            "<v>" if self.chance(8) => return "xyz".repeat(660 + self.rng.below(25) as usize),
            "<at>" if self.chance(5) => return (1950 + self.rng.below(200)).to_string(),
            "<at>" if self.chance(95) => return (self.rng.below(40) as i64 - 12).to_string(),
            "<db>" if self.chance(90) => return self.db().number().to_string(),
            "<k>" => return KEYS[self.rng.below(KEYS.len() as u64 - 1) as usize].into(),
            "<span>" if self.is_brief => return self.rng.below(50).to_string(),
            // No two spans are so close that the clocks of two servers could disagree about their order.
            "<span>" if self.chance(70) => {
                return (1_000_003 + self.rng.below(1 << 20) * 999_983).to_string();
            }
            "<at>" => "x||1.5",
            "<bit>" => "0|1|1|2",
            "<db>" => "16|-1|x||4294967296",
            "<f>" => "0.5|-0.25|-3|5.0e0|1.25|abc||nan|inf",
            "<glob>" => "*|?|a*|*a*|[ab]|[^a]|\\a|*s|",
            "<if>" => "IFEQ|ifne",
            "<n>" => NUMBERS,
            "<span>" => "0|-1|x||9223372036854775807|9223372036854775",
            "<time>" => "4102444800|4102444800000|4102444800499|4102444800500|1|0|-7|y",
            "<v>" => VALUES,
            _ => word,
        };
        self.of(choices, '|').into()
    }

    fn of(&mut self, choices: &'static str, separator: char) -> &'static str {
        let count = choices.split(separator).count() as u64;
        choices.split(separator).nth(self.rng.below(count) as usize).expect("one of them")
    }
}

/// Returns an EVAL request without declared keys, and with `commands` as its arguments.
pub(crate) fn script(text: &str, commands: &[Words]) -> Words {
    let counted =
        |words: &Words| [vec![words.len().to_string().into_bytes()], words.clone()].concat();
    ["EVAL", text, "0"]
        .map(Vec::from)
        .into_iter()
        .chain(commands.iter().flat_map(counted))
        .collect()
}

pub(crate) fn called(words: &Words) -> Option<&'static Spec> {
    let mut stored = Stored::default();
    store(words, &mut stored);
    Spec::of(stored.get(0)).ok()
}
