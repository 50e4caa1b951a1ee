//! Tests lists that are packed into their records, and lists that are trees.

use base::rng::Rng;

use super::{Forms, check, check_newer, of};

const COMMANDS: &str = "LPUSH <k> <v> [v*];RPUSH <k> <v> [v*];RPUSH <k> <v> [v*];LPUSHX <k> <v>;RPUSHX <k> <v> [v];\
    LPOP <k>;RPOP <k>;LPOP <k> <count>;RPOP <k> <count>;LMPOP <keys> <end> [option];\
    LMOVE <k> <k> <end> <end>;RPOPLPUSH <k> <k>;BLPOP <k> [key] <seconds>;BRPOP <k> [key] <seconds>;\
    BLMPOP <seconds> <keys> <end> [option];BLMOVE <k> <k> <end> <end> <seconds>;BRPOPLPUSH <k> <k> <seconds>;\
    LLEN <k>;LRANGE <k> <at> <at>;LINDEX <k> <at>;LPOS <k> <v> [lpos];LSET <k> <near> <v>;\
    LINSERT <k> <side> <v> <v>;LREM <k> <small> <v>;LTRIM <k> <small> <at>";
const MOVES: &str = "RPUSH <k> <v> [v*];RPUSH <k> <v> [v*];LMOVEM <k> <k> <end> <end>;\
    LMOVEM <k> <k> <end> <end> <amount>;LMOVEM <k> <k> <end> <end> <amount>;LTRIM <k> 0 <near>;\
    BLMOVEM <k> <k> <end> <end> <seconds>;BLMOVEM <k> <k> <end> <end> <seconds> <amount>";

fn word(name: &str, rng: &mut Rng) -> String {
    match name {
        "v" if rng.below(100) == 0 => "long".repeat(rng.below(2000) as usize),
        "v" => "element".repeat(rng.below(3) as usize) + &rng.below(9).to_string(),
        "amount" => of(
            "COUNT <count> <order>|exactly <count> <order>|EXACTLY <near> <order>|ALL 1 OBO",
            rng,
        ),
        "at" if rng.below(10) > 0 => word("near", rng),
        "at" => of("0|-1|x||9223372036854775807|-9223372036854775808", rng),
        "count" => of("0|1|2|5|100|-1|x|9223372036854775807", rng),
        "end" => of("LEFT|left|RIGHT|right|RIGHT|up", rng),
        "key" => "<k>".into(),
        "keys" => of("1 <k>|2 <k> <k>|3 <k> <k> <k>|0|x <k>|9 <k>", rng),
        "lpos" => {
            of("RANK <small>|COUNT <count>|maxlen <count>|RANK -9223372036854775808|other 1", rng)
        }
        "near" => (rng.below(600) as i64 - 300).to_string(),
        "option" => of("COUNT <count>|count 3|other", rng),
        "order" => of("OBO|obo|BULK|bulk|BULK|other", rng),
        "seconds" => of("0|0.01|1|5|-1|x|1e100|0x1|-0x.8|0x|0x7FFFFFFFFFFFFF", rng),
        "side" => of("BEFORE|after|beside", rng),
        "small" => of("0|1|2|-1|-3|x|-9223372036854775808", rng),
        _ => unreachable!("{name}"),
    }
}

mod slow {
    use super::*;

    #[test]
    fn lists_are_those_of_redis() {
        check(&Forms {
            name: "lists",
            commands: COMMANDS,
            word,
            level: |_, _| {},
            whole: "LRANGE <k> 0 -1",
        });
    }

    #[test]
    fn moves_between_lists_are_those_of_redis() {
        check_newer(&Forms {
            name: "list-moves",
            commands: MOVES,
            word,
            level: |_, _| {},
            whole: "LRANGE <k> 0 -1",
        });
    }
}
