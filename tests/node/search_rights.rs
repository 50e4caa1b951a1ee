//! What users whose keys are limited can do with search indexes, and what they can learn from them.

use crate::stage::Stage;

/// Each needs the rights to keys outside `app:`. The alias `current` leads to `shop`.
const FORBIDDEN: [&str; 27] = [
    "FT.CREATE new PREFIX 1 shop: FILTER @n==1 SCHEMA n NUMERIC",
    "FT.CREATE new PREFIX 2 app: shop: SCHEMA n NUMERIC",
    "FT.CREATE new PREFIX 1 app SCHEMA n NUMERIC",
    "FT.CREATE new SCHEMA n NUMERIC",
    "FT._CREATEIFNX new PREFIX 1 shop: SCHEMA n NUMERIC",
    "FT.ALTER shop SCHEMA ADD m NUMERIC",
    "FT.ALTER current SCHEMA ADD n NUMERIC",
    "FT.ALTER shared SCHEMA ADD m NUMERIC",
    "FT._ALTERIFNX shop SCHEMA ADD m NUMERIC",
    "FT.ALIASADD other shop",
    "FT._ALIASADDIFNX other shop",
    "FT.ALIASUPDATE current mine",
    "FT.ALIASUPDATE own shop",
    "FT.ALIASDEL current",
    "FT._ALIASDELIFX current",
    "FT.DROPINDEX shop",
    "FT.DROPINDEX current DD",
    "FT.DROPINDEX shared DD",
    "FT.DROP shop",
    "FT.DROP shop KEEPDOCS",
    "FT._DROPINDEXIFX shop",
    "FT._DROPIFX shop",
    "FT.INFO shop",
    "FT.INFO current",
    "FT.INFO shared",
    "FT.TAGVALS shop t",
    "FT.TAGVALS shared t",
];

/// Returns shards of three nodes with some indexes, and the user `app`.
fn with_indexes(shards: usize) -> Stage {
    let mut stage = Stage::balanced(shards, 3);
    stage.run(1000);
    for request in [
        "FT.CREATE shop PREFIX 1 shop: SCHEMA n NUMERIC t TAG",
        "FT.CREATE mine PREFIX 1 app:doc: SCHEMA n NUMERIC t TAG",
        "FT.CREATE shared PREFIX 2 app: shop: SCHEMA n NUMERIC t TAG",
        "FT.ALIASADD current shop",
        "FT.ALIASADD own mine",
        "ACL SETUSER app on >pw ~app:* +@all -@admin",
    ] {
        assert_eq!(stage.ask(0, request), "+OK");
    }
    assert_eq!(stage.ask(0, "HSET shop:1 n 1 t a;HSET app:doc:1 n 2 t a"), ":2 :2");
    stage
}

fn ask_in_full(stage: &mut Stage, node: usize, requests: &str) -> String {
    let client = stage.send(node, requests);
    stage.run(200);
    String::from_utf8_lossy(&stage.cluster.take_received(client)).into_owned()
}

fn as_app(stage: &mut Stage, node: usize, requests: &str) -> String {
    let client = stage.send(node, "AUTH app pw");
    assert_eq!(stage.heard(client), "+OK");
    stage.send_more(client, requests);
    stage.run(200);
    stage.heard(client)
}

fn script(request: &str) -> String {
    format!("EVAL \"return redis.pcall(unpack(ARGV))\" 0 {request}")
}

#[test]
fn an_index_needs_the_rights_to_all_its_prefixes() {
    for shards in [1, 2] {
        let mut stage = with_indexes(shards);
        let before = ask_in_full(&mut stage, 0, "FT._DUMP;DBSIZE");
        for node in 0..3 * shards {
            for request in FORBIDDEN {
                assert_eq!(as_app(&mut stage, node, request), "-NOPERM", "n{node}: {request}");
            }
        }
        assert_eq!(ask_in_full(&mut stage, 0, "FT._DUMP;DBSIZE"), before);
    }
}

#[test]
fn transactions_scripts_and_functions_need_the_same_rights() {
    let mut stage = with_indexes(1);
    let function = "redis.register_function('f', function(_, a) return redis.pcall(unpack(a)) end)";
    assert_eq!(stage.ask(0, &format!("FUNCTION LOAD \"#!lua name=l\\n{function}\"")), "l");
    let before = ask_in_full(&mut stage, 0, "FT._DUMP");
    for node in [stage.leader(0), stage.followers(0)[0]] {
        for request in FORBIDDEN {
            // The write makes a follower forward the transaction.
            let (script, function) = (script(request), format!("FCALL f 0 {request}"));
            let all = format!("MULTI;SET app:x 1;{request};EXEC;{script};{function}");
            let expected = "+OK +QUEUED +QUEUED +OK -NOPERM -NOPERM -NOPERM";
            assert_eq!(as_app(&mut stage, node, &all), expected, "n{node}: {request}");
        }
    }
    assert_eq!(ask_in_full(&mut stage, 0, "FT._DUMP"), before);
}

#[test]
fn a_request_is_judged_by_the_definition_and_the_rules_at_the_time_when_it_runs() {
    for change in [
        "FT.ALIASUPDATE own shop",
        "FT.DROPINDEX mine;FT.CREATE own PREFIX 1 shop: SCHEMA t TAG",
        "ACL SETUSER app resetkeys ~app:doc:1",
    ] {
        let mut stage = with_indexes(1);
        let queued = "AUTH app pw;MULTI;FT.TAGVALS own t;FT.DROPINDEX own DD";
        let client = stage.send(stage.followers(0)[0], queued);
        assert_eq!(stage.heard(client), "+OK +OK +QUEUED +QUEUED");
        assert!(!stage.ask(stage.leader(0), change).contains('-'));
        stage.send_more(client, "EXEC");
        assert_eq!(stage.heard(client), "-NOPERM -NOPERM", "{change}");
    }
}

#[test]
fn an_application_manages_the_indexes_of_its_own_keys() {
    for shards in [1, 2] {
        let mut stage = with_indexes(shards);
        for keys in ["~app:*", "~*", "%R~* %W~app:doc:*", "~[ab]pp:*", "(~app:* +@search)"] {
            assert_eq!(
                stage.ask(0, &format!("ACL SETUSER app clearselectors resetkeys {keys}")),
                "+OK"
            );
            assert_eq!(stage.ask(0, "HSET app:doc:new:1 t b"), ":1");
            let requests = "FT.CREATE new PREFIX 1 app:doc:new: SCHEMA n NUMERIC;\
                FT.ALTER new SCHEMA ADD t TAG;FT.ALIASADD a mine;FT.ALIASUPDATE a new;FT.TAGVALS a t";
            let node = 3 * shards - 1;
            assert_eq!(as_app(&mut stage, node, requests), "+OK +OK +OK +OK b", "{keys}");
            assert!(as_app(&mut stage, node, "FT.INFO a").contains("+num_docs :1 "), "{keys}");
            assert_eq!(as_app(&mut stage, node, "FT.ALIASDEL a;FT.DROPINDEX new DD"), "+OK +OK");
        }
    }
}

#[test]
fn reading_allows_inspecting_but_not_changing() {
    let mut stage = with_indexes(1);
    for (keys, expected) in [
        ("%R~shop:*", "a -NOPERM"),
        ("%W~shop:*", "-NOPERM -NOPERM"),
        ("~shop: ~shop:1* ~shop:?", "-NOPERM -NOPERM"),
        ("(~shop:* +hget +ft.search)", "-NOPERM -NOPERM"),
        ("%R~shop:* %W~s*", "a +OK"),
    ] {
        assert_eq!(
            stage.ask(0, &format!("ACL SETUSER app clearselectors resetkeys {keys}")),
            "+OK"
        );
        assert_eq!(
            as_app(&mut stage, 1, "FT.TAGVALS shop t;FT.DROPINDEX shop"),
            expected,
            "{keys}"
        );
    }
}

#[test]
fn the_dump_has_only_the_indexes_that_the_user_may_inspect() {
    let dump = ask_in_full(&mut with_indexes(1), 1, "AUTH app pw;FT._DUMP");
    assert!(dump.starts_with("+OK\r\n*1\r\n") && dump.contains("mine"), "{dump:?}");
}

#[test]
fn a_user_finds_only_the_keys_that_it_may_read() {
    let mut stage = Stage::new(1, 3);
    assert_eq!(stage.ask(0, "HSET d1 n 1;HSET d2 n 2;HSET d3 n 3;HSET d4 n 4"), ":1 :1 :1 :1");
    assert_eq!(stage.ask(0, "FT.CREATE i SCHEMA n NUMERIC"), "+OK");
    assert_eq!(stage.ask(0, "ACL SETUSER app on >pw +@search ~d1 %R~d2 %W~d3 (+hget ~d4)"), "+OK");
    for node in 0..3 {
        assert_eq!(as_app(&mut stage, node, "FT.SEARCH i * NOCONTENT SORTBY n"), ":2 d1 d2");
    }
}

#[test]
fn the_replies_of_a_shared_index_do_not_change_with_hidden_documents() {
    let search = "FT.SEARCH shared @t:{a*} WITHSCORES SCORER BM25STD";
    let count = "FT.AGGREGATE shared * ADDSCORES GROUPBY 0 REDUCE COUNT 0 REDUCE SUM 1 @__score";
    for shards in [1, 2] {
        let mut stage = with_indexes(shards);
        let mut requests = format!("AUTH app pw;{search};{count}");
        if shards == 1 {
            requests += &format!(";{};MULTI;SET app:x 1;{search};EXEC", script(search));
        }
        let before = ask_in_full(&mut stage, 0, &requests);
        assert!(before.contains("app:doc:1") && !before.contains("\n-"), "{before}");
        let writes = Vec::from_iter((2..30).map(|n| format!("HSET shop:{n} t a,a{n}")));
        assert!(!stage.ask(0, &writes.join(";")).contains('-'));
        for node in 0..3 * shards {
            assert_eq!(ask_in_full(&mut stage, node, &requests), before, "n{node}");
        }
    }
}

#[test]
fn a_cursor_belongs_to_its_user_and_ends_with_a_change_of_its_rules() {
    for shards in [1, 2] {
        let mut stage = with_indexes(shards);
        assert_eq!(stage.ask(0, "HSET app:2 n 3;HSET app:3 n 4"), ":1 :1");
        assert_eq!(stage.ask(0, "ACL SETUSER twin on >pw ~app:* +@all -@admin"), "+OK");
        let open = "FT.AGGREGATE shared * LOAD 1 n SORTBY 1 @n WITHCURSOR COUNT 1";
        let [of_default, of_app] = [stage.ask(1, open), as_app(&mut stage, 1, open)]
            .map(|reply| format!("shared {}", reply.rsplit(':').next().expect("an ID")));
        let both = |cursor| format!("FT.CURSOR READ {cursor};FT.CURSOR DEL {cursor}");
        let unknown = ask_in_full(&mut stage, 1, &format!("AUTH app pw;{}", both("shared 1")));
        for (user, cursor) in [("app", &of_default), ("twin", &of_app)] {
            let requests = format!("AUTH {user} pw;{}", both(cursor));
            assert_eq!(ask_in_full(&mut stage, 1, &requests), unknown);
        }
        assert!(stage.ask(1, &format!("FT.CURSOR READ {of_default}")).contains(" n 2 "));
        assert!(as_app(&mut stage, 1, &format!("FT.CURSOR READ {of_app}")).contains(" n 3 "));
        assert_eq!(stage.ask(1, "ACL SETUSER app resetkeys ~app:2"), "+OK");
        assert_eq!(as_app(&mut stage, 1, &format!("FT.CURSOR READ {of_app}")), "-ERR");
    }
}
