//! The FT.* commands. The crate [`search`] has the schemas, indexes and queries, and this module connects them to the
//! keys, the log and the users. See `docs/internals/search.md`.

mod definitions;
mod documents;
mod indexing;
mod members;
mod queries;
mod rights;
mod waiting;

pub use definitions::deletes_documents;
pub use indexing::{index_changes, run_turn};
pub use queries::client;
pub(crate) use waiting::must_wait;

use super::spec::{Spec, rows};

pub(super) const ROWS: &[Spec] = rows! { Search
    "ft.create" -5 [] "write denyoom" "search"
        "FT.CREATE index [options] SCHEMA fields" "Create an index of hashes or JSON documents"
        definitions::create;
    "ft.alter" -6 [] "write denyoom" "search"
        "FT.ALTER index SCHEMA ADD fields" "Add fields to an index"
        definitions::alter;
    "ft.dropindex" -2 [] "write" "search dangerous"
        "FT.DROPINDEX index [DD]" "Drop an index, and with DD its documents"
        definitions::drop_index;
    "ft.drop" -2 [] "write" "search dangerous"
        "FT.DROP index [KEEPDOCS]" "Drop an index and its documents"
        definitions::drop_index;
    "ft.aliasadd" 3 [] "write denyoom" "search"
        "FT.ALIASADD alias index" "Give an index another name"
        definitions::add_alias;
    "ft.aliasupdate" 3 [] "write denyoom" "search"
        "FT.ALIASUPDATE alias index" "Add an alias, or move it to another index"
        definitions::update_alias;
    "ft.aliasdel" 2 [] "write" "search"
        "FT.ALIASDEL alias" "Delete an alias"
        definitions::delete_alias;
    "ft.search" -3 [] "readonly" "search"
        "FT.SEARCH index query [options]" "Return the documents that match a query"
        queries::query;
    "ft.aggregate" -3 [] "readonly" "search"
        "FT.AGGREGATE index query [steps]" "Group, transform and sort the matches of a query"
        queries::query;
    "ft.cursor" -4 [] "readonly noscript" "search"
        "FT.CURSOR READ|DEL index cursor [COUNT n]" "Continue or close an aggregation at the node that began it"
        queries::cursor;
    "ft.tagvals" 3 [] "readonly" "search"
        "FT.TAGVALS index field" "Return the distinct values of a TAG field"
        queries::query;
    "ft.info" 2 [] "readonly" "search"
        "FT.INFO index" "Describe an index"
        queries::query;
    "ft._list" 1 [] "readonly" "search"
        "FT._LIST" "Return the names of all indexes"
        definitions::list;
    "ft._dump" 1 [] "readonly" "search"
        "FT._DUMP" "Return the encoded definitions of all indexes, for quorate's tools"
        definitions::dump;
    "ft._createifnx" -5 [] "write denyoom" "search"
        "FT._CREATEIFNX index [...]" "Like FT.CREATE, but succeed if the index exists"
        definitions::create;
    "ft._alterifnx" -6 [] "write denyoom" "search"
        "FT._ALTERIFNX index [...]" "Like FT.ALTER, but succeed if a field exists"
        definitions::alter;
    "ft._dropindexifx" -2 [] "write" "search dangerous"
        "FT._DROPINDEXIFX index [DD]" "Like FT.DROPINDEX, but succeed if there is no such index"
        definitions::drop_index;
    "ft._dropifx" -2 [] "write" "search dangerous"
        "FT._DROPIFX index [KEEPDOCS]" "Like FT.DROP, but succeed if there is no such index"
        definitions::drop_index;
    "ft._aliasaddifnx" 3 [] "write denyoom" "search"
        "FT._ALIASADDIFNX alias index" "Like FT.ALIASADD, but succeed if the alias exists"
        definitions::add_alias;
    "ft._aliasdelifx" 2 [] "write" "search"
        "FT._ALIASDELIFX alias" "Like FT.ALIASDEL, but succeed if there is no such alias"
        definitions::delete_alias;
};
