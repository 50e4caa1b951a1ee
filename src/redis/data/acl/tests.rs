//! Tests of what rules allow, how they are written as text, and how clients log in.

use super::*;
use crate::command::Spec;
use base::{
    limits::Limits,
    proto::{Dialect, Progress, Step, Workspace, next_request},
};

fn user(rules: &str) -> User {
    let mut user = User::new(b"ann");
    user.apply(rules.split(' ').map(str::as_bytes)).expect(rules);
    user
}

fn wrong(rules: &str) -> String {
    let mut user = User::new(b"ann");
    let before = user.clone();
    let wrong = user.apply(rules.split(' ').map(str::as_bytes)).expect_err(rules);
    assert_eq!(user, before, "all or nothing");
    wrong.to_string()
}

/// Returns `ok` if `user` may make the request `line`, and otherwise what is denied.
fn check(user: &User, db: u8, line: &str) -> String {
    let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
    let (line, limits) = (format!("{line}\n"), Limits::DEFAULT);
    let step =
        next_request(line.as_bytes(), Dialect::Text, false, &limits, &mut workspace, &mut progress);
    let Step::Complete { args, .. } = step else { panic!("{step:?}") };
    match user.check(Spec::of(args).expect("a command"), args, db) {
        Ok(()) => "ok".to_owned(),
        Err(Denied::Command) => "command".to_owned(),
        Err(Denied::Database) => "database".to_owned(),
        Err(Denied::Channel(_, key) | Denied::Key(_, key)) => {
            String::from_utf8_lossy(key).into_owned()
        }
    }
}

fn checks(rules: &str, expected: &[(&str, &str)]) {
    let user = user(rules);
    for (line, outcome) in expected {
        assert_eq!(check(&user, 0, line), *outcome, "{line} with {rules}");
    }
}

#[test]
fn commands_are_allowed_by_name_category_and_first_argument() {
    checks("~* +@read -get +strlen", &[("GET a", "command"), ("STRLEN a", "ok"), ("MGET a", "ok")]);
    checks(
        "~* +@all -@dangerous",
        &[("SET a b", "ok"), ("FLUSHALL", "command"), ("KEYS *", "command")],
    );
    checks("+config -config|set", &[("CONFIG GET a", "ok"), ("CONFIG SET a b", "command")]);
    checks("+config|get", &[("CONFIG GET a", "ok"), ("CONFIG HELP", "command")]);
    checks("+select|1", &[("SELECT 1", "ok"), ("SELECT 2", "command")]);
    checks("+select|1 -select", &[("SELECT 1", "command")]);
    checks("~* +@scripting +get +del", &[("EVAL x 1 a", "ok"), ("EVAL_RO x 1 a", "ok")]);
    checks("~* +eval +@write +@read", &[("EVAL x 1 a", "ok"), ("EVALSHA x 1 a", "command")]);
    checks("-@all", &[("AUTH a", "ok"), ("QUIT", "ok"), ("PING", "command")]);
}

#[test]
fn keys_are_allowed_by_pattern_and_access() {
    checks(
        "+@all ~app:*",
        &[
            ("SET app:1 x", "ok"),
            ("MGET app:1 b c", "b"),
            ("RENAME app:1 b", "b"),
            ("EVAL x 1 b", "b"),
            ("PING", "ok"),
            ("SCAN 0", "ok"),
            ("FLUSHDB", "*"),
            ("MONITOR", "*"),
        ],
    );
    checks(
        "+@all %R~r* %W~w*",
        &[
            ("GET r1", "ok"),
            ("GET w1", "w1"),
            ("SET r1 x", "r1"),
            ("SET w1 x", "ok"),
            ("SET w1 x GET", "w1"),
            ("INCR w1", "w1"),
            ("COPY r1 w1", "ok"),
            ("EXISTS r1 w1", "ok"),
        ],
    );
    checks(
        "(+get ~a*) (+set ~b*)",
        &[("GET a", "ok"), ("GET b", "b"), ("SET a x", "a"), ("DEL a", "command")],
    );
}

#[test]
fn databases_are_allowed_by_number() {
    let user = user("+@all ~* db=1,2");
    assert_eq!(check(&user, 0, "GET a"), "database");
    assert_eq!(check(&user, 0, "PING"), "ok");
    assert_eq!(check(&user, 1, "GET a"), "ok");
    assert_eq!(check(&user, 1, "FLUSHDB"), "ok");
    assert_eq!(check(&user, 1, "FLUSHALL"), "database");
    assert!(user.may_use(2) && !user.may_use(0));
}

#[test]
fn a_user_who_is_limited_gets_only_the_databases_that_its_rules_name() {
    let allowed = |rules: &str| {
        let user = User::with_rules(b"ann", &user(rules).rules()).expect("it reads back");
        (0..16).filter(|db| check(&user, *db, "GET a") == "ok").collect::<Vec<_>>()
    };
    assert_eq!(allowed("+@all ~* db=0,2"), [0, 2]);
    assert_eq!(allowed("+@all ~* db=0,1,2"), [0, 1, 2]);
    assert_eq!(allowed("+@all ~* db=15,3 (+get ~a db=7) (+get ~b)"), [3, 7, 15]);
    assert_eq!(allowed("+@all ~*").len(), 16);
    assert_eq!(check(&user("+@all ~* db=0,1,2"), 0, "FLUSHALL"), "database");
}

#[test]
fn the_history_needs_all_keys_databases_and_channels_and_no_category_grants_it() {
    for request in ["HISTORY FILES", "HISTORY READ identity 0 1"] {
        assert_eq!(check(&user("+history %R~* &*"), 0, request), "ok");
        for rules in [
            "+@all %R~a* &*",
            "+@all ~* resetchannels",
            "+@all ~* &* db=0",
            "+@all -@admin ~* &*",
            "+@all -@dangerous ~* &*",
            "+@read +@admin ~* &*",
        ] {
            assert_ne!(check(&user(rules), 0, request), "ok", "{rules}");
        }
    }
}

#[test]
fn a_copy_of_all_keys_needs_only_the_right_to_read_them() {
    for request in ["SNAPSHOT", "RECORDS 0 0 0"] {
        assert_eq!(check(&user("+@all %R~*"), 0, request), "ok");
        for rules in ["+@all %W~*", "+@all %R~a*", "+@all ~a* (+get %R~*)"] {
            assert_ne!(check(&user(rules), 0, request), "ok", "{rules}");
        }
    }
    for request in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 3", "MONITOR"] {
        assert_ne!(check(&user("+@all %R~*"), 0, request), "ok", "{request}");
    }
}

#[test]
fn statusjson_needs_the_commands_whose_figures_it_shows() {
    for (rules, is_allowed) in [
        ("+@all", true),
        ("+@all -@dangerous +info +client|list", true),
        ("+statusjson +info (+client)", true),
        ("+@all -@dangerous", false),
        ("+@all -info", false),
        ("+@all -client|list", false),
        ("+@all -statusjson", false),
    ] {
        assert_eq!(check(&user(rules), 0, "STATUSJSON") == "ok", is_allowed, "{rules}");
    }
}

#[test]
fn names_are_shown_by_the_rules_for_their_database() {
    let user = user("+@all ~* db=0 (+keys ~public:*)");
    assert!(user.sees_all(0) && user.sees(0, b"secret"));
    assert!(!user.sees_all(5) && !user.sees(5, b"secret") && user.sees(5, b"public:1"));
}

#[test]
fn one_selector_must_allow_both_ends_of_a_move() {
    let user = user("+@all ~* db=0,4 (+get ~public:* db=5)");
    for request in
        ["MOVE a _", "COPY a b REPLACE db _", "COPY a b DB 4 DB _", "SWAPDB 0 _", "SWAPDB _ 0"]
    {
        let outcomes = ["4", "5", "6"].map(|db| check(&user, 0, &request.replace('_', db)));
        assert_eq!(outcomes, ["ok", "database", "database"], "{request}");
    }
    assert_eq!(check(&user, 0, "COPY db 5"), "ok", "these are keys");
}

#[test]
fn rules_are_written_as_redis_does_and_make_the_same_user() {
    for (given, written) in [
        ("", "off resetchannels -@all"),
        ("on nopass ~* &* +@all", "on nopass ~* &* +@all"),
        (
            "on >a ~a* %R~b %W~b %R~c &x",
            "on #ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb ~a* ~b %R~c resetchannels &x -@all",
        ),
        ("+@all -@hash -@slow +hgett", "unknown"),
        ("+@all -@hash -@slow +GET -@HASH", "off resetchannels +@all -@slow +get -@hash"),
        (
            "+client|list +config|get +config +acl|list -acl",
            "off resetchannels -@all +client|list +config -acl",
        ),
        ("+select|0 +select|0 +debug|sleep +debug", "off resetchannels -@all +select|0 +debug"),
        (
            "db=0,2 (+get ~a ) ( +set )",
            "off resetchannels db=0,2 -@all (~a resetchannels -@all +get) (resetchannels -@all +set)",
        ),
        ("+@all on reset", "off sanitize-payload resetchannels -@all"),
    ] {
        if written == "unknown" {
            assert_eq!(
                wrong(given),
                "Error in ACL SETUSER modifier '+hgett': Unknown command or category name in ACL"
            );
            continue;
        }
        let user = user(given);
        let rules = user.rules();
        assert_eq!(String::from_utf8_lossy(&rules), written, "{given}");
        assert_eq!(User::with_rules(b"ann", &rules), Ok(user), "{given}");
    }
}

#[test]
fn wrong_rules_change_nothing_and_show_no_password() {
    for (rules, text) in [
        ("on nonsense", "Syntax error"),
        ("+config|get|port", "Allowing first-arg of a subcommand"),
        ("+config|nope", "Unknown command"),
        ("-select|0", "Unknown command"),
        ("+@nope", "Unknown command or category"),
        ("~* ~a", "'allkeys' flag"),
        ("(&* &a)", "'(&* &a)': Adding a pattern after the *"),
        ("#12", "exactly 64 characters"),
        ("<secret", "'<(redacted)': The password you are trying to remove"),
        ("%X~a", "Syntax error"),
        ("db=16", "Syntax error"),
        ("(+get (+set", "Unmatched parenthesis in acl selector starting at '(+get'"),
        (")", "Syntax error"),
    ] {
        let error = wrong(rules);
        assert!(error.contains(text) && !error.contains("secret"), "{rules}: {error}");
    }
}

#[test]
fn only_the_right_password_of_a_user_that_is_on_logs_in() {
    let mut users = Users::new(Some(b"root"));
    let name = |login: Result<Login, _>| login.map(|login| login.name().to_vec());
    assert_eq!(users.before_login(), Login::Nobody);
    assert_eq!(name(users.log_in(None, b"root")), Ok(b"default".to_vec()));
    assert_eq!(name(users.log_in(Some(b"ann"), b"root")), Err(LoginError::Wrong));
    users.put(user("on >one >two"));
    assert_eq!(name(users.log_in(Some(b"ann"), b"two")), Ok(b"ann".to_vec()));
    assert_eq!(name(users.log_in(Some(b"ann"), b"root")), Err(LoginError::Wrong));
    let login = users.log_in(Some(b"ann"), b"one").expect("it is right");
    users.put(user("off >one"));
    assert_eq!(name(users.log_in(Some(b"ann"), b"one")), Err(LoginError::Wrong));
    assert!(users.proved(b"ann").is_none());
    assert!(users.renewed(&login).is_some(), "who is logged in stays");
    assert!(users.remove(b"ann") && users.renewed(&login).is_none());
    users.put(User::free(DEFAULT_USER, None));
    assert_eq!(users.before_login(), Login::Default);
    assert_eq!(users.log_in(None, b"x"), Err(LoginError::NoPassword));
    users.remove(DEFAULT_USER);
    assert_eq!(users.before_login(), Login::Nobody, "as it began");
}

#[test]
fn made_passwords_have_the_wanted_length_and_differ() {
    let mut passwords = Passwords::new([7; 32]);
    let (first, second) = (passwords.next(64), passwords.next(100));
    assert_eq!((first.len(), second.len()), (64, 100));
    assert!(first != second[..64] && first != Passwords::new([8; 32]).next(64));
}
