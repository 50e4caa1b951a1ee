//! Tests of the encoding, the limits and the chunks. The commands' tests compare paths and changes with Redis.

use base::meter::Meter;
use quorate_json::{Document, Editor, Encoded, Error, Excerpt, Number, Patch, Path, Value, chunks};

fn parse(text: &str) -> Document {
    Document::parse(text.as_bytes()).expect("valid JSON")
}

fn find<'a>(path: &str, root: Encoded<'a>) -> Result<Vec<Encoded<'a>>, Error> {
    Path::parse(path.as_bytes())?.find(root, &Meter::unlimited())
}

fn next(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    seed.rotate_left(29)
}

#[test]
fn the_stored_layout_is_fixed() {
    let text = r#"{"a":[null,false,true,-1,128,18446744073709551615,0.5,0.1]}"#;
    let stored = b"\xfd\x25\x01\xa1a\xdd\x20\x08\x00\x20\x40\x61\xff\x62\x80\x00\
        \x69\xff\xff\xff\xff\xff\xff\xff\xff\x00\x84\x00\x00\x00\x3f\x88\x9a\x99\x99\x99\x99\x99\xb9\x3f";
    assert_eq!(parse(text).encoded().bytes(), stored);
    assert_eq!(Encoded::new(stored).unwrap().value().to_string(), text);
    assert!((0..stored.len()).all(|size| Encoded::new(&stored[..size]).is_none()));
    let headers: [(usize, &[u8]); 4] = [
        (28, b"\xdd\x1d\x01\xbcx"),
        (29, b"\xdd\x1f\x01\xbd\x1dx"),
        (256, b"\xde\x03\x01\x01\x00\xbe\x00\x01x"),
        (65_536, b"\xdf\x05\x00\x01\x00\x01\x00\x00\x00\xbf\x00\x00\x01\x00x"),
    ];
    for (size, start) in headers {
        assert!(parse(&format!("[{:?}]", "x".repeat(size))).encoded().bytes().starts_with(start));
    }
}

#[test]
fn numbers_round_trip_exactly() {
    let mut seed = 1;
    for round in 0..20_000 {
        let bits = next(&mut seed);
        let numbers = [
            Number::Float(f64::from_bits(bits)),
            Number::Float(f32::from_bits(bits as u32).into()),
            Number::Integer(bits.cast_signed() >> (round % 64)),
            Number::Unsigned(bits | 1 << 63),
        ];
        for number in numbers.into_iter().filter(|number| number.to_f64().is_finite()) {
            assert_eq!(parse(&Value::Number(number).to_string()).root(), Value::Number(number));
        }
    }
    let text = parse("[1e15,1e16,1e-5,1e-7,-0]").root().to_string();
    assert_eq!(text, "[1000000000000000.0,1e16,0.00001,1e-7,-0.0]");
}

#[test]
fn a_repeated_name_keeps_its_first_position_and_last_value() {
    assert_eq!(parse(r#"{"a":1,"b":2,"\u0061":"\ud83d\ude00"}"#), parse(r#"{"a":"😀","b":2}"#));
}

#[test]
fn each_limit_is_named() {
    let deep = parse(&("[".repeat(127) + &"]".repeat(127)));
    let wide = parse(&format!("[{:?}]", [0; 5000]));
    let union = ["0"; 5000].join(",");
    let cases = [
        ("a".repeat(70_000), "size of the path"),
        (format!("$[?{}", "(".repeat(40)), "nesting of the path's filters"),
        (format!("$[?{}]", ["@=~'a'"; 65].join("||")), "number of regular expressions"),
        ("$[?@=~'(a{99}){99}']".to_owned(), "within the size limit"),
        (format!("$[{union}][*]"), "number of values"),
        (format!("$[{union}][-1]"), "number of steps"),
        (format!("$[{union},{union}]"), "total size"),
    ];
    for (path, error) in cases {
        assert!(find(&path, wide.encoded()).unwrap_err().to_string().contains(error), "{error}");
    }
    let root = wide.encoded();
    let error = Editor::new(root, usize::MAX).insert(root, 0, &[deep.root()]).unwrap_err();
    assert_eq!(error.to_string(), "the nesting of the document exceeds the limit of 127");
    let mut editor = Editor::new(root, root.bytes().len());
    editor.insert(root, 0, &[Value::Null]).unwrap();
    assert!(editor.finish().unwrap_err().to_string().contains("size of the document"));
}

#[test]
fn changes_inside_one_another_refer_to_the_original() {
    type Change = for<'a> fn(&mut Editor<'a>, Encoded<'a>);
    let cases: [(Change, &str); 3] = [
        (
            |editor, array| editor.insert(array, 9, &[Value::Null]).unwrap(),
            "[[[null],[[null],null],null]]",
        ),
        (
            |editor, array| editor.insert(array, 0, &[Value::Null]).unwrap(),
            "[[null,[null],[null,[null]]]]",
        ),
        (|editor, array| _ = editor.pop(array, 0), "[[[]]]"),
    ];
    let old = parse("[[[],[[]]]]");
    for (change, expected) in cases {
        let mut editor = Editor::new(old.encoded(), usize::MAX);
        for array in find("$..[0,0,1]", old.encoded()).unwrap() {
            change(&mut editor, array);
        }
        assert_eq!(
            editor.finish().unwrap().apply(old.encoded().bytes()),
            parse(expected).encoded().bytes()
        );
    }
}

#[test]
fn chunks_follow_a_model_and_few_are_rewritten() {
    let (mut seed, mut model) = (2, vec!["x".repeat(650); 100]);
    let encode = |model: &[String]| parse(&format!(r#"{{"a":["{}"]}}"#, model.join("\",\"")));
    let mut stored: Vec<Vec<u8>> =
        chunks::split(encode(&model).encoded().bytes()).map(Vec::from).collect();
    for round in 0..300 {
        let old = stored.concat();
        let root = Encoded::new(&old).unwrap();
        let (array, items) = (find("a", root).unwrap()[0], find("a.*", root).unwrap());
        let index = next(&mut seed) as usize % model.len();
        let text = round.to_string().repeat(next(&mut seed) as usize % 300);
        let mut editor = Editor::new(root, usize::MAX);
        if round % 3 == 0 {
            editor.insert(array, index + 1, &[Value::String(text.as_bytes())]).unwrap();
            model.insert(index + 1, text);
        } else if round % 3 == 1 {
            editor.append(items[index], text.as_bytes()).unwrap();
            model[index] += &text;
        } else {
            editor.remove(items[index]);
            model.remove(index);
        }
        let rewrites = chunks::rewrites(&stored, &editor.finish().unwrap());
        assert!(rewrites.iter().map(|rewrite| rewrite.bytes.len()).sum::<usize>() < 6000);
        for rewrite in rewrites.into_iter().rev() {
            stored.splice(rewrite.chunks, chunks::split(&rewrite.bytes).map(Vec::from));
        }
        assert!(stored.concat() == encode(&model).encoded().bytes(), "round {round}");
        assert!(stored.iter().rev().skip(1).all(|chunk| (254..=1524).contains(&chunk.len())));
    }
}

/// Returns a random value as text. Its members have the names `a` to `c`, and a long one.
fn draw(seed: &mut u64, depth: u64) -> String {
    let (kind, len) = (next(seed) % (2 + depth), next(seed) as usize % 5);
    match kind {
        0 => next(seed).to_string(),
        1 => format!(r#""{}""#, "x".repeat(len * 70)),
        2 => format!("[{}]", Vec::from_iter((0..len).map(|_| draw(seed, depth - 1))).join(",")),
        _ => {
            let names = ["a", "b", "a_name_that_spans_several_chunks", "c"].into_iter().take(len);
            let members = names.map(|name| format!(r#""{name}":{}"#, draw(seed, depth - 1)));
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
    }
}

/// Changes the matches of a path, or adds its last name.
fn change(root: Encoded<'_>, path: &Path, way: u64) -> Result<Patch, Error> {
    let (meter, new) = (&Meter::unlimited(), Value::String(&[b'y'; 300]));
    let (mut editor, matches) = (Editor::new(root, usize::MAX), path.find(root, meter)?);
    for value in matches.iter().copied() {
        match (way % 4, value.value()) {
            (0, _) => editor.remove(value),
            (1, Value::Array(_)) => editor.insert(value, 1, &[new])?,
            (1, Value::String(_)) => editor.append(value, b"z")?,
            (2, Value::Array(_) | Value::Object(_)) => editor.trim(value, 0..0),
            _ => editor.replace(value, new)?,
        }
    }
    if let ([], Some(name), true) = (&matches[..], path.last_name(), path.is_single())
        && let [parent] = path.find_parents(root, meter)?[..]
        && let Value::Object(_) = parent.value()
    {
        editor.add_member(parent, name, new)?;
    }
    editor.finish()
}

#[test]
fn an_excerpt_has_the_same_matches_and_changes_as_its_document() {
    let steps = [
        ".a",
        ".a",
        ".b",
        ".c",
        ".a_name_that_spans_several_chunks",
        "[0]",
        "[2]",
        "[-1]",
        "[-3]",
        ".*",
    ];
    let (seed, meter, mut changed) = (&mut 3, &Meter::unlimited(), 0);
    for way in 0..6000 {
        let document = parse(&draw(seed, 4));
        let (root, old) = (document.encoded(), document.encoded().bytes());
        let stored = Vec::from_iter(old.chunks(9 + way as usize % 40));
        let paths = [(); 3].map(|()| {
            let text =
                String::from_iter((0..1 + next(seed) % 3).map(|_| steps[next(seed) as usize % 10]));
            Path::parse(format!("${text}").as_bytes()).unwrap()
        });
        let excerpt = Excerpt::new(&stored, &paths.each_ref(), meter).unwrap();
        for path in &paths {
            let [whole, part] = [root, excerpt.root()].map(|root| path.select(root.value(), meter));
            assert_eq!(whole.unwrap(), part.unwrap(), "{path:?} in {}", root.value());
        }
        let (path, excerpt) = (&paths[0], Excerpt::new(&stored, &[&paths[0]], meter).unwrap());
        let patch = excerpt.widen(change(excerpt.root(), path, way).unwrap(), usize::MAX).unwrap();
        let new = change(root, path, way).unwrap().apply(old);
        assert!(patch.apply(old) == new, "way {way}: {path:?} in {}", root.value());
        changed += usize::from(new != old && excerpt.root().bytes().len() < old.len());
    }
    assert!(changed > 300, "{changed}");
}

#[test]
fn an_excerpt_copies_one_field_and_limits_the_whole_document() {
    let text = format!(r#"{{"text":"{}","list":[1,{{"n":2}},3]}}"#, "x".repeat(1 << 20));
    let (document, meter) = (parse(&text), &Meter::unlimited());
    let stored = Vec::from_iter(chunks::split(document.encoded().bytes()));
    let path = &Path::parse(b"$.list[1].n").unwrap();
    let excerpt = Excerpt::new(&stored, &[path], meter).unwrap();
    assert_eq!(excerpt.root().value().to_string(), r#"{"list":[null,{"n":2}]}"#);
    assert!(meter.size() < 100 && meter.steps() < 100);
    assert!(excerpt.widen(change(excerpt.root(), path, 3).unwrap(), 1 << 20).is_err());
    assert!(Excerpt::new(&stored[..500].to_vec(), &[path], meter).is_none());
}
