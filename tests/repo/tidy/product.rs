//! Separates the product from its tests. Test code is whatever stands under `#[cfg(test)]`, the files of such a module,
//! and the `tests` folder of a package. A name alone, such as `tests.rs`, makes nothing a test.

use std::{
    mem,
    ops::Range,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use syn::{
    Attribute, ItemMod, Meta, Token,
    punctuated::Punctuated,
    spanned::Spanned,
    visit::{self, Visit},
};

use super::{Source, files, root, sources};

/// The files of `src` and `sim` without their test code. Each line keeps its number.
static PRODUCT: LazyLock<Vec<Source>> = LazyLock::new(|| {
    let under = ["src", "sim"];
    let manifests = files(&under).into_iter().filter(|path| path.ends_with("Cargo.toml"));
    let tests_of = |manifest: PathBuf| {
        manifest.strip_prefix(root()).expect("below the root").with_file_name("tests")
    };
    without_tests(sources(&under), manifests.map(tests_of).collect())
});

/// Returns the files below `folder` without their test code.
pub(super) fn product(folder: impl AsRef<Path>) -> impl Iterator<Item = &'static Source> {
    PRODUCT.iter().filter(move |(path, _)| path.starts_with(&folder))
}

pub(super) fn parse(path: &Path, text: &str) -> syn::File {
    syn::parse_file(text)
        .unwrap_or_else(|error| panic!("{}:{}: {error}", path.display(), error.span().start().line))
}

/// `test_modules` are the paths, without `.rs`, that are known to hold only tests.
fn without_tests(mut sources: Vec<Source>, mut test_modules: Vec<PathBuf>) -> Vec<Source> {
    let is_below = |path: &Path, modules: &[PathBuf]| {
        let module = path.with_extension("");
        modules.iter().any(|test_module| module.starts_with(test_module))
    };
    sources.retain(|(path, _)| !is_below(path, &test_modules));
    for (path, text) in sources.iter_mut().filter(|(_, text)| text.contains("cfg")) {
        let is_root = ["lib.rs", "main.rs", "mod.rs"].iter().any(|name| path.ends_with(name));
        let folder = if is_root { path.with_file_name("") } else { path.with_extension("") };
        let mut tests = TestCode { folder, ..TestCode::default() };
        tests.visit_file(&parse(path, text));
        test_modules.append(&mut tests.modules);
        for mut range in tests.ranges.into_iter().rev() {
            range.end += usize::from(text[range.end..].starts_with(','));
            let line_ends = "\n".repeat(text[range.clone()].matches('\n').count());
            text.replace_range(range, &line_ends);
        }
    }
    sources.retain(|(path, _)| !is_below(path, &test_modules));
    sources
}

/// Finds the test code of one file.
#[derive(Default)]
struct TestCode {
    /// Where the files of the current module's children are.
    folder: PathBuf,
    /// Whether the current node has an attribute that confines it to tests.
    is_marked: bool,
    /// The bytes of the marked nodes, in order and without overlap.
    ranges: Vec<Range<usize>>,
    modules: Vec<PathBuf>,
}

/// Implements the visits of the nodes that can have a `cfg` attribute.
macro_rules! visit_marked {
    ($($visit:ident: $node:ident,)*) => {$(
        fn $visit(&mut self, node: &syn::$node) {
            let (outer, before) = (mem::take(&mut self.is_marked), self.ranges.len());
            visit::$visit(self, node);
            if mem::replace(&mut self.is_marked, outer) {
                self.ranges.truncate(before);
                self.ranges.push(node.span().byte_range());
            }
        }
    )*};
}

impl Visit<'_> for TestCode {
    visit_marked! {
        visit_arm: Arm,
        visit_expr: Expr,
        visit_field: Field,
        visit_field_pat: FieldPat,
        visit_field_value: FieldValue,
        visit_fn_arg: FnArg,
        visit_foreign_item: ForeignItem,
        visit_generic_param: GenericParam,
        visit_impl_item: ImplItem,
        visit_item: Item,
        visit_named_arg: NamedArg,
        visit_pat: Pat,
        visit_stmt: Stmt,
        visit_trait_item: TraitItem,
        visit_variant: Variant,
    }

    fn visit_attribute(&mut self, attribute: &Attribute) {
        self.is_marked |= attribute.path().is_ident("cfg") && needs_test(&attribute.meta);
    }

    fn visit_item_mod(&mut self, module: &ItemMod) {
        self.folder.push(module.ident.to_string());
        visit::visit_item_mod(self, module);
        if self.is_marked {
            self.modules.push(self.folder.clone());
        }
        self.folder.pop();
    }
}

/// Whether a `cfg`, or one of its conditions, holds only in tests.
fn needs_test(condition: &Meta) -> bool {
    match condition {
        Meta::List(list) if list.path.is_ident("cfg") || list.path.is_ident("all") => list
            .parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
            .is_ok_and(|conditions| conditions.iter().any(needs_test)),
        _ => condition.path().is_ident("test"),
    }
}

fn kept(files: &[(&str, &str)]) -> Vec<Source> {
    let sources = files.iter().map(|(path, text)| (path.into(), (*text).to_owned()));
    without_tests(sources.collect(), vec!["a/tests".into()])
}

#[test]
fn only_what_stands_under_cfg_test_is_removed() {
    let examples = [
        "#[cfg(test)] mod gone { #[cfg(test)] fn gone() {} } fn kept() {}",
        "/// gone\n#[cfg(test)]\n#[derive(gone)]\nstruct Gone;\n\nfn kept() {}",
        "const É: &str = \"é\"; #[cfg(test)] use gone::É; fn kept() {}",
        "#[cfg(all(unix, test))] fn gone() { \"}\"; } fn kept() {}",
        "impl A { #[cfg(test)] fn gone() {} fn kept() {} }",
        "struct A { #[cfg(test)] gone: u8, kept: u8 }",
        "enum A { #[cfg(test)] B(gone), C(kept) }",
        "fn f(#[cfg(test)] gone: u8, kept: u8) {}",
        "fn f() { #[cfg(test)] let gone = 1; #[cfg(test)] gone(); #[cfg(test)] gone!(); kept }",
        "fn f() { match a { #[cfg(test)] 0 => gone, _ => A { #[cfg(test)] gone, kept } } }",
        "#[cfg(not(test))] fn kept() {}",
        "#[cfg(any(test, unix))] fn kept() {}",
        "#[cfg_attr(test, derive(Debug))] struct A(kept);",
        "const A: &str = \"\n#[cfg(test)]\n\"; fn kept() {}",
    ];
    for before in examples {
        let (path, after) = &kept(&[("a.rs", before)])[0];
        assert!(after.contains("kept") && !after.contains("gone"), "{before} became {after}");
        assert_eq!(after.lines().count(), before.lines().count(), "{before}");
        parse(path, after);
    }
}

#[test]
fn the_files_of_test_modules_are_removed() {
    let files = [
        ("a/b.rs", "#[cfg(test)] mod search; mod c { #[cfg(test)] mod d; }"),
        ("a/b/c/d.rs", ""),
        ("a/b/search.rs", "mod cases;"),
        ("a/b/search/cases.rs", ""),
        ("a/b/searches.rs", ""),
        ("a/b/tests.rs", ""),
        ("a/helpers/mod.rs", ""),
        ("a/lib.rs", "#[cfg(test)] mod helpers; mod search;"),
        ("a/search.rs", ""),
        ("a/tests/main.rs", ""),
    ];
    let paths: Vec<PathBuf> = kept(&files).into_iter().map(|(path, _)| path).collect();
    let product = ["a/b.rs", "a/b/searches.rs", "a/b/tests.rs", "a/lib.rs", "a/search.rs"];
    assert_eq!(paths, product.map(Path::new));
}
