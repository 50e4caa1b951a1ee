//! The bodies of the fuzz targets `json` and `jsonpath`.

use base::meter::Meter;
use quorate_json::{Document, Editor, Encoded, Error, Excerpt, Path, Value, chunks};

const SAMPLE: &[u8] =
    br#"{"a":[1,2.5,"ab",[null,true],{"a":{"b":null}}],"b":{"a":"^a","c":[]},"c":-7}"#;
const SIZE_MAX: usize = 1 << 20;

/// Uses the input as JSON text, and as a stored document.
pub(crate) fn document(input: &[u8]) {
    for path in ["$..*", "$..[?@==$.a||@[-1]>0]"] {
        let path = Path::parse(path.as_bytes()).expect("a path");
        if let Ok(document) = Document::parse(input) {
            check_round_trip(document.encoded());
            change(document.encoded(), &path, check_round_trip);
        }
        if let Some(root) = Encoded::new(input) {
            change(root, &path, |changed| changed.value().write(&mut Vec::new()));
        }
    }
}

/// Uses the input as a path.
pub(crate) fn path(input: &[u8]) {
    if let Ok(path) = Path::parse(input) {
        change(Document::parse(SAMPLE).expect("a document").encoded(), &path, check_round_trip);
    }
}

/// A document has only one encoding, so this also checks each size and count in it.
fn check_round_trip(root: Encoded<'_>) {
    let again = Document::parse(root.value().to_string().as_bytes()).expect("valid text");
    assert_eq!(again.encoded().bytes(), root.bytes());
}

/// Changes all matches in each of several ways, and checks the results.
fn change(root: Encoded<'_>, path: &Path, check: fn(Encoded<'_>)) {
    let Ok(matches) = path.find(root, &Meter::unlimited()) else { return };
    let stored = Vec::from_iter(root.bytes().chunks(16));
    if let Some(excerpt) = Excerpt::new(&stored, &[path], &Meter::unlimited()) {
        check(excerpt.root());
    }
    let new = Document::parse(br#"{"a":{"b":1,"c":null},"b":2,"c":null}"#).expect("a document");
    for way in 0..6 {
        let mut editor = Editor::new(root, SIZE_MAX);
        let edited = matches.iter().try_for_each(|value| edit(&mut editor, way, *value, &new));
        let Ok(patch) = edited.and_then(|()| editor.finish()) else { continue };
        let changed = patch.apply(root.bytes());
        check(Encoded::new(&changed).expect("a complete document"));
        let mut stored = Vec::from_iter(root.bytes().chunks(16));
        let rewrites = chunks::rewrites(&stored, &patch);
        for rewrite in rewrites.iter().rev() {
            stored.splice(rewrite.chunks.clone(), chunks::split(&rewrite.bytes));
        }
        assert_eq!(stored.concat(), changed);
    }
}

fn edit<'a>(
    editor: &mut Editor<'a>,
    way: u8,
    value: Encoded<'a>,
    new: &Document,
) -> Result<(), Error> {
    match (way, value.value()) {
        (0, _) => editor.remove(value),
        (1, _) => editor.replace(value, new.root())?,
        (2, _) => editor.merge(value, new.encoded())?,
        (3, Value::Array(_)) => editor.insert(value, 1, &[new.root()])?,
        (4, Value::Array(_)) => _ = editor.pop(value, 0),
        (5, Value::Array(array)) => editor.trim(value, 1..array.len().min(3)),
        (_, Value::String(_)) => editor.append(value, b"more")?,
        _ => {}
    }
    Ok(())
}
