//! Examples of what the generated requests leave out: limits, cursors, definitions, and differences from Redis.

use quorate_search::{Definition, MISSING_OPTIONS, limits};

use crate::server::{Server, Whole, words, workspace};
use base::meter::Meter;

/// Runs FT.CREATE and then the other lines. A line may end with ` -> ` and its reply.
#[track_caller]
fn check(script: &str) -> Server {
    let mut lines = script.trim().lines();
    let mut server = Server::new(&words(lines.next().unwrap_or_default())).expect("a valid schema");
    for line in lines {
        let (request, expected) = line.split_once(" -> ").unwrap_or((line, "OK"));
        assert_eq!(server.call(&words(request)), expected, "{request}");
    }
    server
}

fn three_documents() -> Server {
    check("FT.CREATE i SCHEMA n NUMERIC x TEXT\nHSET a n 1\nHSET b n 2\nHSET c n 3")
}

#[test]
fn text_and_tags() {
    check(
        r#"
        FT.CREATE i SCHEMA x TEXT INDEXEMPTY t TAG INDEXEMPTY
        HSET a x `Lord of the Rings` t `New York, a-b`
        HSET b x `users\.ÄB don't` t ``
        HSET c x `` t x|y
        FT.SEARCH i `"lord of the rings"` NOCONTENT -> [1 a]
        FT.SEARCH i `@x:("users\.äb")` NOCONTENT DIALECT 2 -> [1 b]
        FT.SEARCH i `don't don't` NOCONTENT DIALECT 2 -> [1 b]
        FT.SEARCH i l* NOCONTENT -> [1 a]
        FT.SEARCH i @x:'' NOCONTENT DIALECT 2 -> [1 c]
        FT.SEARCH i @t:{""} NOCONTENT DIALECT 2 -> [1 b]
        FT.SEARCH i `@t:{new york} AND @t:{a\-b} @t:{"a-b"}` NOCONTENT DIALECT 2 -> [1 a]
        FT.SEARCH i @t:{$p} PARAMS 2 p x|y NOCONTENT DIALECT 2 -> [1 c]
        FT.SEARCH i `-lord users*` NOCONTENT -> [3 a b c]
        FT.SEARCH i `-lord users*` NOCONTENT DIALECT 2 -> [1 b]
        FT.SEARCH i * INKEYS 3 c c z NOCONTENT -> [1 c]
        FT.SEARCH i @t:{a-b} -> ERR Syntax error at offset 5 near a
        FT.SEARCH i *=>[KNN] DIALECT 1 -> ERR Syntax error at offset 1 near =>; KNN needs DIALECT 2
        "#,
    );
}

#[test]
fn phrases_that_repeat_a_word() {
    check(
        r#"
        FT.CREATE i ON JSON SCHEMA $[*] AS x TEXT
        JSON.SET document:long-key:2 $ `["runs runs runs far"]`
        JSON.SET document:long-key:10 $ `["runs runs", "far runs far"]`
        JSON.SET document:key:3-long $ `["far runs runs far"]`
        FT.SEARCH i `"runs runs far"` NOCONTENT SCORER DOCSCORE -> [2 document:key:3-long document:long-key:2]
        FT.SEARCH i `"runs far"` NOCONTENT SCORER DOCSCORE LIMIT 1 1 -> [3 document:long-key:10]
        "#,
    );
}

#[test]
fn options_of_a_definition() {
    check("
        FT.CREATE i FILTER @age>17 LANGUAGE_FIELD l SCORE_FIELD s PAYLOAD_FIELD p STOPWORDS 0 SCHEMA x TEXT
        HSET a age 18 x `the Kinder` l german s 0.5 p extra
        HSET b age 17 x the
        HSET c age 19 x Kinder
        FT.SEARCH i the NOCONTENT WITHSCORES WITHPAYLOADS SCORER DOCSCORE -> [1 a 0.5 extra]
        FT.SEARCH i Kindern LANGUAGE german NOCONTENT -> [1 a]
        ");
}

#[test]
fn vectors_of_each_type() {
    let ones: [(&str, &[u8]); 6] = [
        ("BFLOAT16", &[0x80, 0x3f]),
        ("FLOAT16", &[0, 0x3c]),
        ("FLOAT32", &1_f32.to_le_bytes()),
        ("FLOAT64", &1_f64.to_le_bytes()),
        ("INT8", &[1]),
        ("UINT8", &[1]),
    ];
    for (name, one) in ones {
        let field = format!("$[*] AS v VECTOR HNSW 6 TYPE {name} DIM 9001 DISTANCE_METRIC L2");
        let mut server = check(&format!("FT.CREATE i ON JSON SCHEMA {field}"));
        for (key, numbers) in [("a", [1, 1]), ("b", [9, 3]), ("c", [2, 7])] {
            server.call(&words(format!(
                "JSON.SET {key} $ `{:?}`",
                numbers.map(|number| vec![number; 9001])
            )));
        }
        server.call(&words("DEL a"));
        let mut request = words(
            "FT.SEARCH i `*=>[KNN 5 @v $b EF_RUNTIME 9 AS d]` RETURN 1 d DIALECT 2 PARAMS 2 b",
        );
        request.push(one.repeat(9001));
        assert_eq!(server.call(&request), "[2 c [d 9001] b [d 36004]]", "{name}");
    }
}

#[test]
fn expressions() {
    let mut server = three_documents();
    for (expression, expected) in [
        ("1/3", "0.333333333333"),
        ("1-2*3^2", "-17"),
        ("1e20", "1e+20"),
        ("@x + 1", "nil"),
        ("!exists(@x) && '10' > 9", "1"),
        ("upper(substr('hello', 1, -1))", "ELL"),
        ("format('%s-%s%%', 1.5, 'a')", "1.5-a%"),
        ("split('a, b,,c')", "[a b c]"),
        ("contains('abab', 'ab')", "2"),
        ("timefmt(1700000000)", "2023-11-14T22:13:20Z"),
        ("parsetime('2023-11-14', '%Y-%m-%d')", "1699920000"),
        ("month(1700000000)", "1698796800"),
        ("dayofyear(1700000000)", "317"),
        ("geodistance('1,2', 3, 4)", "314371.93"),
    ] {
        let reply = server.call(&words(format!("FT.AGGREGATE i @n==1 APPLY `{expression}` AS r")));
        assert_eq!(reply, format!("[1 [r {expected}]]"), "{expression}");
    }
}

#[test]
fn sums_are_exact() {
    check(
        "
        FT.CREATE i SCHEMA n NUMERIC
        HSET a n 1e30
        HSET b n 1
        HSET c n -1e30
        FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 @n AS s -> [1 [s 1]]
        ",
    );
}

#[test]
fn cursors_belong_to_their_owner_and_expire() {
    let mut server = three_documents();
    let (open, read) = (
        words("FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT 1 MAXIDLE 50"),
        words("FT.CURSOR READ i 7"),
    );
    assert_eq!(server.call(&open), "[[3 [n 1]] 7]");
    server.client.owner = 2;
    assert_eq!(server.call(&read), "ERR Cursor not found");
    server.client.owner = 1;
    for expected in ["[[3 [n 2]] 7]", "[[3 [n 3]] 0]", "ERR Cursor not found"] {
        server.client.now_ms += 49;
        assert_eq!(server.call(&read), expected);
    }
    for _ in 0..limits::CURSORS_MAX {
        server.client.random += 1;
        server.call(&open);
    }
    assert!(server.call(&open).ends_with("open cursors"));
    assert_eq!(server.call(&words("FT.CURSOR DEL i 9")), "OK");
    assert!(server.call(&open).starts_with("[[3"));
    server.cursors.expire(server.client.now_ms + 50);
    assert!(server.cursors.is_empty());
}

#[test]
fn excluded_documents_are_due_too() {
    let mut server = check("FT.CREATE i SCHEMA n NUMERIC\nHSET a n 1\nHSET b n x");
    for ((key, stored), due_ms) in server.documents.iter().zip([20, 10]) {
        server.index.put(key, stored.document(), Some(due_ms));
    }
    let due = [9, 10, 20].map(|now_ms| server.index.first_due(now_ms));
    assert_eq!(due, [None, Some(&b"b"[..]), Some(b"b")]);
    assert!(server.call(&words("FT.INFO i")).contains("hash_indexing_failures 1"));
    server.call(&words("HSET b n 2"));
    assert_eq!(server.index.first_due(20), Some(&b"a"[..]));
    assert!(server.call(&words("FT.INFO i")).contains("hash_indexing_failures 0"));
}

#[test]
fn limits_give_errors() {
    let mut server = three_documents();
    let terms = Vec::from_iter((0..=1000).map(|number| format!("w{number}")));
    server.call(&words(format!("HSET d x `{}`", terms.join(" "))));
    server.client.size_max = 5000;
    for (request, limit) in [
        (format!("SEARCH i {}", "(-".repeat(9999)), "nesting in a query"),
        (format!("SEARCH i {}", "b".repeat(limits::QUERY_SIZE_MAX + 1)), "bytes in a query"),
        (
            format!("SEARCH i `{}`", "w* ".repeat(limits::EXPANSIONS_MAX / 1000)),
            "wildcards in a query",
        ),
        (format!("AGGREGATE i * FILTER {}", "(".repeat(9999)), "nesting in an expression"),
        (
            format!("AGGREGATE i * {}", "APPLY format('%s%s',@n,@n) AS n ".repeat(99)),
            "bytes in a result",
        ),
        ("SEARCH i *".to_owned(), "bytes in a result"),
    ] {
        let reply = server.call(&words(format!("FT.{request}")));
        assert!(reply.starts_with("ERR Search limit") && reply.ends_with(limit), "{reply}");
    }
    server.meter = Meter::of_steps(1000);
    assert_eq!(
        server.call(&words(format!("FT.SEARCH i `{}`", "*q ".repeat(99)))),
        "ERR The meter of the request has stopped the search"
    );
}

#[test]
fn missing_options_are_refused_by_name() {
    for (command, option) in MISSING_OPTIONS {
        let before = match *option {
            "BM25STD.NORM" => "* SCORER",
            "GEOSHAPE" => "SCHEMA f",
            "PHONETIC" => "SCHEMA f TEXT",
            "SVS-VAMANA" => "SCHEMA f VECTOR",
            _ if *command == "FT.CREATE" => "",
            _ => "*",
        };
        let request = words(format!("{command} i {before} {option}"));
        let reply = match *command {
            "FT.CREATE" => Server::new(&request).err().unwrap().to_string(),
            _ => three_documents().call(&request),
        };
        assert_eq!(reply, format!("ERR the option {option} is not supported"));
    }
}

#[test]
fn fields_may_be_named_like_options() {
    let alter = |old: &Definition, line| old.alter(workspace(&words(line)).pushed());
    let first = three_documents().index.definition().clone();
    let second = alter(&first, "FT.ALTER i SCHEMA ADD sortable TEXT weight NUMERIC").unwrap();
    assert_ne!(first, second);
    assert_eq!(Definition::decode(&second.encode()).unwrap(), second);
    assert_eq!(alter(&second, "FT._ALTERIFNX i SCHEMA ADD weight TAG").unwrap(), second);
    assert!(alter(&second, "FT.ALTER i SCHEMA ADD weight TAG").is_err());
}

#[test]
fn a_definition_of_format_1_decodes() {
    let stored =
        b"\x01\x05\0\0\0\x09\0\0\0FT.CREATE\x01\0\0\0i\x06\0\0\0SCHEMA\x01\0\0\0t\x03\0\0\0TAG\
        \x01\0\0\0\x01\0\0\0a";
    let definition = Definition::decode(stored).unwrap();
    assert_eq!(
        definition.create_command(),
        words("FT.CREATE i ON HASH PREFIX 1 `` SCHEMA t TAG SEPARATOR ,")
    );
    assert!(definition.aliases.contains(&b"a"[..]));
}

/// node-redis 4 fails unless `gc_stats` and `cursor_stats` follow `percent_indexed`.
#[test]
fn info_has_the_statistics_that_clients_read_by_position() {
    let mut server = Server::new(&words("FT.CREATE i SCHEMA n NUMERIC")).expect("a valid schema");
    for request in ["HSET a n 1", "HSET b n 2", "FT.AGGREGATE i * WITHCURSOR COUNT 1"] {
        server.call(&words(request));
    }
    let info = server.call(&words("FT.INFO i"));
    for part in [
        "percent_indexed 1 gc_stats [bytes_collected 0",
        "0] cursor_stats [global_idle 1",
        "index_total 1]",
    ] {
        assert!(info.contains(part), "{info}");
    }
}

#[test]
fn a_query_without_a_dialect_may_be_of_dialect_2() {
    check(
        "FT.CREATE i SCHEMA t TAG v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
        HSET a t x v f32:1,0
        HSET b t y v f32:0,1
        FT.SEARCH i `@t:{x|y} =>[KNN 1 @v $v]` NOCONTENT PARAMS 2 v f32:0,2 -> [1 b]
        FT.AGGREGATE i @t:{$t} LOAD 1 t PARAMS 2 t x -> [1 [t x]]
        FT.SEARCH i `*=>[KNN 1 @v $w]` PARAMS 2 v f32:0,2 -> ERR No such parameter `w`",
    );
}

#[test]
fn steps_keep_all_values_in_dialect_3() {
    let mut server = check(
        r#"FT.CREATE i ON JSON SCHEMA $.n[*] AS n NUMERIC $t AS t TAG
        JSON.SET a $ {"n":[10,2],"t":"x"}
        JSON.SET b $ {"n":[9],"t":"x"}"#,
    );
    for shards in [1, 2] {
        server.shards = shards;
        for (steps, expected) in [
            ("SORTBY 1 @n", "[2 [n [9]] [n [10,2]]]"),
            ("FILTER @n>9 APPLY @n+1 AS m", "[1 [n [10,2] m 11]]"),
            ("FILTER @n>9 APPLY @n+1 AS n", "[1 [n 11]]"),
            ("GROUPBY 1 @n APPLY @n*2 AS m", "[2 [n [9] m 18] [n [10,2] m 20]]"),
            ("GROUPBY 0 REDUCE TOLIST 1 @n AS l REDUCE SUM 1 @n AS s", "[1 [l [[10,2] [9]] s 19]]"),
            ("GROUPBY 0 REDUCE FIRST_VALUE 1 @n AS f APPLY @f*2 AS m", "[1 [f [10,2] m 20]]"),
        ] {
            let request = format!("FT.AGGREGATE i @t:{{x}} LOAD 1 @n {steps} DIALECT 3");
            assert_eq!(server.call(&words(request)), expected, "{steps}");
        }
    }
}

#[test]
fn returned_numbers_keep_their_digits() {
    let (a, b, c) = ("1663073253725000092", "1663073253725000093", "1798822800.123456");
    let hashes = format!("FT.CREATE i SCHEMA n NUMERIC\nHSET a n {a}\nHSET b n {b}\nHSET c n {c}");
    let documents = format!(
        "FT.CREATE i ON JSON SCHEMA $ AS n NUMERIC\nJSON.SET a $ {a}\nJSON.SET b $ {b}\nJSON.SET c $ {c}"
    );
    for start in [hashes, documents] {
        check(&format!(
            "{start}
            FT.SEARCH i * RETURN 1 n SORTBY n -> [3 c [n {c}] a [n {a}] b [n {b}]]
            FT.AGGREGATE i * LOAD 1 n SORTBY 1 @n -> [3 [n {c}] [n {a}] [n {b}]]
            FT.AGGREGATE i * LOAD 1 n GROUPBY 1 @n -> [3 [n {c}] [n {a}] [n {b}]]"
        ));
    }
}

#[test]
fn failures_are_counted_by_field() {
    let mut server = check("FT.CREATE i SCHEMA m NUMERIC n NUMERIC\nHSET a n x\nHSET b m 1 n y");
    let errors = |count, reason, key| {
        format!(
            "[indexing failures {count} last indexing error {reason} last indexing error key {key}]"
        )
    };
    let expected = format!(
        "field statistics [[identifier m attribute m Index Errors {}] [identifier n attribute n Index Errors {}]]]",
        errors(0, "N/A", "N/A"),
        errors(2, "Invalid numeric value", "a")
    );
    for shards in [1, 2] {
        server.shards = shards;
        let info = server.call(&words("FT.INFO i"));
        assert!(info.ends_with(&expected), "{info}");
    }
}

#[test]
fn a_timeout_ends_a_search_but_not_its_request() {
    let mut server = check("FT.CREATE i SCHEMA x TEXT");
    (0..2000).for_each(|id| _ = server.call(&words(format!("HSET d{id} x a{id}"))));
    let query = vec!["-b"; 1000].join("|");
    for command in ["FT.SEARCH", "FT.AGGREGATE"] {
        let mut ask = |timeout| {
            server
                .call(&words(format!("{command} i {query} LIMIT 0 0 DIALECT 2 TIMEOUT {timeout}")))
        };
        assert_eq!([ask(1), ask(0)], ["ERR Timeout limit was reached", "[2000]"]);
    }
}
