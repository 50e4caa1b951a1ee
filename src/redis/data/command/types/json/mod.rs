//! JSON documents. The elements of the collection are the chunks of a document in the encoding of the crate `json`.
//!
//! A command with a JSONPath replies with a list that has one result for each match, which is null if the match has the
//! wrong type. With a legacy path, a read replies for the first match and a write for the last suitable one. Redis'
//! errors for legacy paths vary from command to command, and are kept.

pub(super) mod descriptor;
mod stored;
mod target;

mod getting;
mod inspecting;
mod setting;
mod updating;

pub(crate) use stored::with_document;

use crate::command::spec::{Spec, rows};

const ROWS: &[Spec] = rows! { Json
    "json.set" -4 [1 0 1 Update] "write denyoom" "json"
        "JSON.SET key path json [NX|XX]" "Set a JSON document, or values in it"
        setting::set;
    "json.mset" -4 [1 -1 3 Update] "write denyoom" "json"
        "JSON.MSET key path json [...]" "Set values in several documents atomically"
        setting::mset;
    "json.merge" -4 [1 0 1 Update] "write denyoom" "json"
        "JSON.MERGE key path json" "Merge into values; null in an object deletes a member"
        setting::merge;
    "json.get" -2 [1 0 1 Read] "readonly" "json"
        "JSON.GET key [options] [path ...]" "Get values as JSON; options: INDENT, NEWLINE, SPACE"
        getting::get;
    "json.mget" -3 [1 -2 1 Read] "readonly" "json"
        "JSON.MGET key [key ...] path" "Get values of several documents as JSON"
        getting::mget;
    "json.del" -2 [1 0 1 Take] "write" "json"
        "JSON.DEL key [path]" "Delete values and return their number"
        setting::del;
    "json.forget" -2 [1 0 1 Take] "write" "json"
        "JSON.FORGET key [path]" "The same as JSON.DEL"
        setting::del;
    "json.clear" -2 [1 0 1 Update] "write" "json"
        "JSON.CLEAR key [path]" "Empty arrays and objects, and set numbers to 0"
        setting::clear;
    "json.type" -2 [1 0 1 Read] "readonly" "json"
        "JSON.TYPE key [path]" "Return the types of values"
        inspecting::type_name;
    "json.resp" -2 [1 0 1 Read] "readonly" "json"
        "JSON.RESP key [path]" "Get values as nested lists"
        inspecting::resp;
    "json.debug" -2 [2 0 1 Read] "readonly" "json"
        "JSON.DEBUG MEMORY key [path]" "Return the stored sizes of values in bytes"
        inspecting::debug;
    "json.toggle" -3 [1 0 1 Update] "write" "json"
        "JSON.TOGGLE key path" "Invert booleans"
        updating::toggle;
    "json.numincrby" -4 [1 0 1 Update] "write" "json"
        "JSON.NUMINCRBY key path number" "Add to numbers and return the results"
        updating::numincrby;
    "json.nummultby" -4 [1 0 1 Update] "write" "json"
        "JSON.NUMMULTBY key path number" "Multiply numbers and return the results"
        updating::nummultby;
    "json.numpowby" -4 [1 0 1 Update] "write" "json"
        "JSON.NUMPOWBY key path number" "Raise numbers to a power and return the results"
        updating::numpowby;
    "json.strappend" -3 [1 0 1 Update] "write denyoom" "json"
        "JSON.STRAPPEND key [path] json" "Append to strings and return their lengths"
        updating::strappend;
    "json.strlen" -2 [1 0 1 Read] "readonly" "json"
        "JSON.STRLEN key [path]" "Return the lengths of strings in bytes"
        inspecting::strlen;
    "json.arrappend" -4 [1 0 1 Update] "write denyoom" "json"
        "JSON.ARRAPPEND key path json [json ...]" "Append to arrays and return their lengths"
        updating::arrappend;
    "json.arrindex" -4 [1 0 1 Read] "readonly" "json"
        "JSON.ARRINDEX key path json [start [stop]]" "Return the first index of a value in arrays, or -1"
        inspecting::arrindex;
    "json.arrinsert" -5 [1 0 1 Update] "write denyoom" "json"
        "JSON.ARRINSERT key path index json [...]" "Insert into arrays and return their lengths"
        updating::arrinsert;
    "json.arrlen" -2 [1 0 1 Read] "readonly" "json"
        "JSON.ARRLEN key [path]" "Return the lengths of arrays"
        inspecting::arrlen;
    "json.arrpop" -2 [1 0 1 Take] "write" "json"
        "JSON.ARRPOP key [path [index]]" "Remove and return an item of arrays, by default the last"
        updating::arrpop;
    "json.arrtrim" -5 [1 0 1 Take] "write" "json"
        "JSON.ARRTRIM key path start stop" "Keep only a range of the items of arrays"
        updating::arrtrim;
    "json.objkeys" -2 [1 0 1 Read] "readonly" "json"
        "JSON.OBJKEYS key [path]" "Return the names in objects"
        inspecting::objkeys;
    "json.objlen" -2 [1 0 1 Read] "readonly" "json"
        "JSON.OBJLEN key [path]" "Return the numbers of members in objects"
        inspecting::objlen;
};
