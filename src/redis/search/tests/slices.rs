//! Indexing in slices: where an update pauses changes no reply, and no slice does much more than its budget.

use quorate_search::{Index, Progress, Update, Work};

use crate::server::{Server, Stored, Whole, words};

const CREATE: &str = "FT.CREATE i ON JSON SCHEMA $.text AS a TEXT SORTABLE $.text AS b TEXT WEIGHT 3 \
    $.tags AS tags TAG SEPARATOR , $.numbers AS n NUMERIC \
    $.vectors[*] AS v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2 $.last AS last NUMERIC INDEXMISSING";
const QUERIES: [&str; 7] = [
    "FT.SEARCH i `w7 running` WITHSCORES NOCONTENT",
    "FT.SEARCH i `@b:\"w98 running w99\"` WITHSCORES NOCONTENT SCORER BM25STD",
    "FT.SEARCH i `@a:x\\ y @tags:{t2999}` SORTBY a NOCONTENT",
    "FT.SEARCH i `@n:[499 499] ismissing(@last)` NOCONTENT DIALECT 2",
    "FT.SEARCH i `*=>[KNN 2 @v $v AS d]` PARAMS 2 v ab RETURN 1 d DIALECT 2",
    "FT.TAGVALS i tags",
    "FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0",
];

fn document(seed: usize, last: &str) -> Stored {
    let list =
        |count, item: &dyn Fn(usize) -> String| Vec::from_iter((seed..count).map(item)).join(",");
    let text = list(5000, &|at| format!(r"w{} running\\\\", at % 100)).replace(r"\\\\,w9", " w9");
    let (tags, numbers) = (list(3000, &|at| format!("t{at}")), list(500, &|at| at.to_string()));
    let vectors = list(100, &|at| format!("[{at},{seed}]"));
    let json = format!(
        r#"{{"text":[null,"{text} x\\ y","w7"],"tags":"{tags},t5,","numbers":[{numbers}],"vectors":[{vectors}]{last}}}"#
    );
    Stored::Json(json::Document::parse(json.as_bytes()).expect("it is valid"))
}

/// Runs at most `count` slices of an update. Returns whether it is done.
fn run_slices(index: &mut Index, key: &[u8], stored: Option<&Stored>, count: usize) -> bool {
    let update = Update { key, document: stored.map(Stored::document), due_ms: None };
    (0..count).any(|_| {
        let work = &mut Work::new(1000, 1000);
        let progress = index.update(update, work, u64::MAX);
        assert!(work.total() < 200_000, "{work:?}");
        progress == Progress::Done
    })
}

fn replies(server: &mut Server) -> Vec<String> {
    let replies = Vec::from(QUERIES.map(|query| server.call(&words(query))));
    assert!(replies.iter().all(|reply| !reply.starts_with("ERR")), "{replies:?}");
    replies
}

#[test]
fn pauses_and_abandoned_updates_change_no_reply() {
    let [mut whole, mut sliced] = [(); 2].map(|()| Server::new(&words(CREATE)).unwrap());
    for (step, key) in [b"a", b"b", b"a", b"c", b"b", b"d"].into_iter().enumerate() {
        let last = if step == 3 { r#","last":"malformed""# } else { "" };
        whole.index.put(key, document(step, last).document(), None);
        whole.documents.insert(key.to_vec(), document(step, last));
        assert!(!run_slices(&mut sliced.index, key, Some(&document(9, "")), 1 + 7 * step));
        sliced.index.abandon();
        assert!(run_slices(&mut sliced.index, key, Some(&document(step, last)), 10_000));
        sliced.documents.insert(key.to_vec(), document(step, last));
        assert_eq!(replies(&mut sliced), replies(&mut whole), "{step}");
    }
    assert!(replies(&mut sliced)[..4].iter().all(|reply| reply.starts_with("[3 ")));
    for key in whole.documents.keys() {
        assert!(run_slices(&mut sliced.index, key, None, 10_000));
    }
    assert_eq!(sliced.index.memory(), 0);
}

#[test]
fn one_document_overshoots_the_limit_by_little() {
    let tags = Vec::from_iter((0..50_000).map(|at| format!("t{at}"))).join(",");
    for (kind, value) in [("TAG", &tags), ("TEXT", &tags), ("TAG SORTABLE", &"x".repeat(300_000))] {
        let fields = Vec::from_iter((0..100).map(|at| format!("$ AS f{at} {kind}"))).join(" ");
        let create =
            format!("FT.CREATE i ON JSON SCHEMA {}", fields.replace("TAG", "TAG SEPARATOR ,"));
        let mut index = Server::new(&words(create)).unwrap().index;
        let stored =
            Stored::Json(json::Document::parse(format!("\"{value}\"").as_bytes()).unwrap());
        let update = Update { key: b"k", document: Some(stored.document()), due_ms: None };
        let work = &mut Work::new(usize::MAX, usize::MAX);
        assert_eq!(index.update(update, work, 2 << 20), Progress::OutOfMemory);
        assert!(index.memory() < (2 << 20) + (256 << 10), "{kind}: {}", index.memory());
    }
}

#[test]
fn a_field_that_few_documents_have_counts_with_its_whole_array() {
    let mut server = Server::new(&words("FT.CREATE i SCHEMA n NUMERIC t TAG SORTABLE")).unwrap();
    (0..511).for_each(|number| _ = server.call(&words(format!("HSET d{number} other 1"))));
    let before = server.index.memory();
    server.call(&words("HSET last n 1 t a"));
    assert!(server.index.memory() - before >= 512 * (8 + 24));
}

#[test]
fn a_filter_that_takes_too_many_steps_excludes_its_document() {
    let filter = vec!["@t=='y'"; 2000].join("||");
    let mut server =
        Server::new(&words(format!("FT.CREATE i FILTER {filter} SCHEMA t TAG"))).unwrap();
    server.call(&words("HSET small t y"));
    server.call(&words(format!("HSET large t {}", "x".repeat(1 << 20))));
    let info = server.call(&words("FT.INFO i"));
    assert!(
        info.contains("num_docs 1 ") && info.contains("FILTER takes more than 32000000 steps"),
        "{info}"
    );
    assert_eq!(quorate_search::limits::FILTER_STEPS_MAX, 32_000_000);
}

#[test]
fn a_definition_has_few_regular_expressions() {
    let fields = |range: std::ops::Range<usize>| {
        Vec::from_iter(range.map(|at| format!("$[?(@=~'a')] AS f{at} TAG"))).join(" ")
    };
    let create =
        |count| Server::new(&words(format!("FT.CREATE i ON JSON SCHEMA {}", fields(0..count))));
    assert!(create(257).is_err_and(|error| error.to_string().contains("at most 256 regular")));
    let alter =
        crate::server::workspace(&words(format!("FT.ALTER i SCHEMA ADD {}", fields(256..257))));
    assert!(create(256).unwrap().index.definition().alter(alter.pushed()).is_err());
}

#[test]
fn a_document_is_indexed_again_only_if_what_the_index_takes_has_changed() {
    let create = "FT.CREATE i ON JSON SCORE_FIELD $.score LANGUAGE_FIELD $.language FILTER !@gone \
        SCHEMA $.text AS text TEXT $.a AS a TAG INDEXMISSING $.b AS b TAG $.gone AS gone NUMERIC";
    let (mut index, text) = (Server::new(&words(create)).unwrap().index, "word ".repeat(10_000));
    for (due_ms, (rest, is_indexed)) in (1..).zip([
        (r#""views":1"#, true),
        (r#""views":2"#, false),
        (r#""a":[]"#, true),
        (r#""a":["x","y"]"#, true),
        (r#""a":["xy"]"#, true),
        (r#""a":[],"b":"xy""#, true),
        (r#""a":[],"b":"xy","score":0.5"#, true),
        (r#""a":[],"b":"xy","score":0.5,"language":"german""#, true),
        (r#""b":"xy","a":[],"language":"german","score":0.5,"views":3"#, false),
        (r#""gone":1"#, true),
    ]) {
        let json = format!(r#"{{"text":"{text}",{rest}}}"#);
        let stored = Stored::Json(json::Document::parse(json.as_bytes()).unwrap());
        let update = Update { key: b"k", document: Some(stored.document()), due_ms: Some(due_ms) };
        let work = &mut Work::new(usize::MAX, usize::MAX);
        assert_eq!(index.update(update, work, u64::MAX), Progress::Done);
        assert_eq!(work.total() > 2000, is_indexed, "{rest}");
        assert!(index.first_due(due_ms - 1).is_none() && index.first_due(due_ms).is_some());
    }
}
