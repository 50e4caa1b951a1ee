//! Tests that a user's stored text reads back as the same user, and that no command reveals a value to a user without
//! read access.

use proptest::{collection::vec, prelude::*, sample::select};

use super::{InvalidRules, User};
use crate::command::Spec;
use base::{
    limits::Limits,
    proto::{Dialect, Progress, Step, Workspace, next_request},
};

/// The rules to draw from, separated by commas.
const RULES: &str = "on,off,nopass,resetpass,reset,>a,>b c,<a,clearselectors,sanitize-payload,allkeys,\
    resetkeys,~*,%R~*,%W~*,%RW~*,~tmp:*,%R~tmp:*,%W~tmp:*,~,~a),~(,&*,&a,&),resetchannels,db=1,db=15,resetdbs,alldbs,\
    +@all,-@all,+@read,-@fast,-@dangerous,+@hash,-@json,+get,-get,+select,-select,+select|0,+select|1,\
    +select|),+select|a b,+config,-config|set,+config|get,+debug|x,-debug,+debug|sleep,-replicaof,+hget,\
    -client|pause,+client,+xinfo|stream,-xinfo,(,),(+get,~a*),(%R~*,%W~*),(~a) +get),(+select|0) ~b),()";

fn user(rules: &str) -> Result<User, InvalidRules> {
    let mut user = User::new(b"ann");
    user.apply(rules.split(' ').map(str::as_bytes)).map(|()| user)
}

fn may(user: &User, line: &str) -> bool {
    let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
    let (line, limits) = (format!("{line}\n"), Limits::DEFAULT);
    let step =
        next_request(line.as_bytes(), Dialect::Text, false, &limits, &mut workspace, &mut progress);
    let Step::Complete { args, .. } = step else { panic!("{step:?}") };
    user.check(Spec::of(args).expect("a command"), args, 0).is_ok()
}

proptest! {
    #[test]
    fn what_is_accepted_reads_back_equal(
        changes in vec(vec(select(RULES.split(',').collect::<Vec<_>>()), 1..5), 1..30),
    ) {
        let mut user = User::new(b"ann");
        for rules in changes {
            let outcome = user.apply(rules.iter().map(|rule| rule.as_bytes()));
            // Rules can only be unstorable if a pattern inside a selector contains a parenthesis.
            let is_odd = rules.iter().any(|rule| rule.contains(')'));
            prop_assert!(is_odd || outcome != Err(InvalidRules::Unstorable), "{rules:?}");
            prop_assert_eq!(User::with_rules(b"ann", &user.rules()), Ok(user.clone()));
            let permitted = User::with_permissions(&user.permissions());
            prop_assert_eq!(permitted.map(|user| user.permissions()), Some(user.permissions()));
        }
    }
}

#[test]
fn patterns_that_add_up_to_all_keys_are_all_keys() {
    let all = user("on ~* +@all (~* +get)");
    assert_eq!(user("on resetkeys %R~* %W~* ~tmp:* +@all (%RW~* ~a +get)"), all);
    let stored_earlier = b"on ~* ~tmp:* resetchannels +@all (~* ~a resetchannels -@all +get)";
    assert_eq!(User::with_rules(b"ann", stored_earlier), all);
}

#[test]
fn rules_without_a_text_are_refused() {
    assert_eq!(User::new(b"ann").apply([&b"(~a) +get)"[..]]), Err(InvalidRules::Unstorable));
}

#[test]
fn commands_of_redis_may_be_named_and_misspelled_ones_not() {
    let named = user("~* +@all -replicaof -CLIENT|PAUSE +xinfo|stream -topk.add -@cuckoo -get")
        .expect("valid");
    let rules =
        "off ~* resetchannels +@all -replicaof -client|pause +xinfo|stream -topk.add -@cuckoo -get";
    assert_eq!(String::from_utf8_lossy(&named.rules()), rules);
    assert!(may(&named, "CLIENT LIST") && !may(&named, "GET a"));
    for misspelled in ["-flushal", "-replicaoff", "-client|paus", "-json.", "-@jsonn", "-"] {
        assert!(user(misspelled).is_err(), "{misspelled}");
    }
}

#[test]
fn who_may_not_read_a_value_can_neither_hash_nor_compare_it() {
    let (writer, both) = (user("+@all %W~k").expect("valid"), user("+@all ~k").expect("valid"));
    let conditions = ["IFEQ", "ifne", "IFDEQ", "IFDNE"];
    let compared =
        conditions.map(|word| [format!("SET k v {word} x"), format!("DELEX k {word} x")]);
    for line in compared.iter().flatten().map(String::as_str).chain(["DIGEST k"]) {
        assert!(!may(&writer, line) && may(&both, line), "{line}");
    }
    for line in ["SET k ifeq", "SET k v NX", "DELEX k", "STRLEN k"] {
        assert!(may(&writer, line), "{line}");
    }
}
