//! A type has few methods and few fields. One that needs more has several jobs, and its state should be split.
//!
//! Every function in an inherent `impl` block counts as a method. Those of traits don't, because the trait chose them.
//! The fields of an enum are those of its largest variant. Macros are not expanded.

use std::{collections::BTreeMap, path::Path, sync::LazyLock};

use syn::{
    Block, Expr, ImplItem, ItemEnum, ItemImpl, ItemMod, ItemStruct, ItemType, Pat, Stmt, Type,
    UnOp,
    visit::{self, Visit},
};

use super::{
    exceptions::{self, Found, MANY_FIELDS, MANY_METHODS},
    modules::{Files, Module, crates, example, origin_of},
    product::parse,
};

/// Maximum number of methods of a type. Fewer than one type in a hundred has more than 40.
const METHODS_MAX: usize = 50;
/// Maximum number of fields of a type. About one type in a hundred has more than 20.
const FIELDS_MAX: usize = 25;
/// The type that receives every input of a node. Its methods that only dispatch are not counted.
const DISPATCHER: &str = "src/server/node/node: Node";

const ADVICE: &str = "Move some of its state, with the methods for it, to a type of its own.";

type Sizes = BTreeMap<String, Size>;

#[derive(Default)]
struct Size {
    methods: usize,
    /// How many of the methods only dispatch.
    dispatching: usize,
    fields: usize,
}

/// The size of each type of `src` and `sim`.
static SIZES: LazyLock<Sizes> =
    LazyLock::new(|| crates().iter().flat_map(|(root, files)| sizes(root, files)).collect());

#[test]
fn types_have_few_methods() {
    let advice = format!("A type may have {METHODS_MAX} methods (MANY_METHODS). {ADVICE}");
    exceptions::check(&many_methods(&SIZES), MANY_METHODS, &advice);
}

#[test]
fn types_have_few_fields() {
    let advice = format!("A type may have {FIELDS_MAX} fields (MANY_FIELDS). {ADVICE}");
    exceptions::check(&many_fields(&SIZES), MANY_FIELDS, &advice);
}

fn many_methods(sizes: &Sizes) -> Found {
    let counts = sizes.iter().map(|(name, size)| {
        (name.clone(), size.methods - if name == DISPATCHER { size.dispatching } else { 0 })
    });
    counts.filter(|(_, methods)| *methods > METHODS_MAX).collect()
}

fn many_fields(sizes: &Sizes) -> Found {
    let counts = sizes.iter().map(|(name, size)| (name.clone(), size.fields));
    counts.filter(|(_, fields)| *fields > FIELDS_MAX).collect()
}

/// Returns the size of each type of the crate in the folder `root`, by the type's module and name.
fn sizes(root: &str, files: &Files) -> Sizes {
    let mut items = Items::default();
    for (module, code) in files {
        items.module.clone_from(module);
        items.visit_file(&parse(&Path::new(root).join(module.join("/")), code));
    }
    let mut types = items.types;
    for (module, path, size) in items.impls {
        let home_of = |module: &Module, path: &[String]| {
            (origin_of(files, module, path), path.last().expect("a path has a name").clone())
        };
        let mut home = home_of(&module, &path);
        if let Some(aliased) = items.aliases.get(&home) {
            home = home_of(&home.0, aliased);
        }
        // A glob import does not name the type.
        let mut namesakes = types.keys().filter(|(_, name)| *name == home.1);
        if let (Some(only), None) = (namesakes.next(), namesakes.next())
            && home.0 == module
        {
            home = only.clone();
        }
        let sum = types.entry(home).or_default();
        sum.methods += size.methods;
        sum.dispatching += size.dispatching;
    }
    let label = |(module, name): (Module, String)| {
        format!("{}: {name}", [vec![root.to_owned()], module].concat().join("/"))
    };
    types.into_iter().map(|(home, size)| (label(home), size)).collect()
}

/// Collects the types and the inherent `impl` blocks of a crate.
#[derive(Default)]
struct Items {
    module: Module,
    types: BTreeMap<(Module, String), Size>,
    /// The path that each `type` item stands for.
    aliases: BTreeMap<(Module, String), Vec<String>>,
    /// The module of each block, the path by which the block names its type, and its methods.
    impls: Vec<(Module, Vec<String>, Size)>,
}

impl Items {
    fn define(&mut self, name: &syn::Ident, fields: usize) {
        let size = self.types.entry((self.module.clone(), name.to_string())).or_default();
        size.fields = size.fields.max(fields);
    }
}

impl Visit<'_> for Items {
    fn visit_item_mod(&mut self, item: &ItemMod) {
        self.module.push(item.ident.to_string());
        visit::visit_item_mod(self, item);
        self.module.pop();
    }

    fn visit_item_struct(&mut self, item: &ItemStruct) {
        self.define(&item.ident, item.fields.len());
    }

    fn visit_item_enum(&mut self, item: &ItemEnum) {
        item.variants.iter().for_each(|variant| self.define(&item.ident, variant.fields.len()));
    }

    fn visit_item_type(&mut self, item: &ItemType) {
        if let Some(path) = path_of(&item.ty) {
            self.aliases.insert((self.module.clone(), item.ident.to_string()), path);
        }
    }

    fn visit_item_impl(&mut self, item: &ItemImpl) {
        if let (None, Some(path)) = (&item.trait_, path_of(&item.self_ty)) {
            let mut size = Size::default();
            for member in &item.items {
                if let ImplItem::Fn(method) = member {
                    size.methods += 1;
                    size.dispatching += usize::from(dispatches(&method.block));
                }
            }
            self.impls.push((self.module.clone(), path, size));
        }
        visit::visit_item_impl(self, item);
    }
}

fn path_of(named: &Type) -> Option<Vec<String>> {
    let Type::Path(named) = named else { return None };
    Some(named.path.segments.iter().map(|segment| segment.ident.to_string()).collect())
}

/// Whether a body is one call on a field of `self`, or one `match` without guards whose arms are such calls.
fn dispatches(body: &Block) -> bool {
    match &body.stmts[..] {
        [Stmt::Expr(Expr::Match(choice), _)] => {
            let is_call =
                |arm: &syn::Arm| !matches!(arm.pat, Pat::Guard(_)) && calls_field(&arm.body);
            is_plain(&choice.expr) && choice.arms.iter().all(is_call)
        }
        [Stmt::Expr(only, _)] => calls_field(only),
        _ => false,
    }
}

fn calls_field(expr: &Expr) -> bool {
    match expr {
        Expr::Block(it) => {
            matches!(&it.block.stmts[..], [Stmt::Expr(only, _)] if calls_field(only))
        }
        Expr::MethodCall(call) => is_field(&call.receiver) && call.args.iter().all(is_plain),
        _ => false,
    }
}

fn is_field(expr: &Expr) -> bool {
    let Expr::Field(field) = expr else { return false };
    matches!(&*field.base, Expr::Path(base) if base.path.is_ident("self")) || is_field(&field.base)
}

/// Whether an expression computes nothing: a name, a literal, a field, or a reference to one of these.
fn is_plain(expr: &Expr) -> bool {
    match expr {
        Expr::Lit(_) | Expr::Path(_) => true,
        Expr::Field(field) => is_plain(&field.base),
        Expr::Reference(reference) => is_plain(&reference.expr),
        Expr::Unary(unary) => matches!(unary.op, UnOp::Deref(_)) && is_plain(&unary.expr),
        _ => false,
    }
}

/// Returns the name, the methods and the fields of each type of a crate.
fn counts(files: &[(&str, &str)]) -> Vec<String> {
    let sizes = sizes("x", &example(files));
    sizes.iter().map(|(name, size)| format!("{name} {} {}", size.methods, size.fields)).collect()
}

#[test]
fn methods_are_added_up_over_all_files() {
    let files = [
        ("lib.rs", "pub use a::A;"),
        ("a.rs", "pub struct A<T>(T, u8);\nimpl<T> A<T> { const C: u8 = 0; fn new() {} }"),
        ("b.rs", "use crate::A;\nimpl<F: Fn() -> u8> A<F> where F: Copy { fn b(&self) {} }"),
        ("c.rs", "impl super::a::A<()> { fn c(&self) { fn inner() {} } }"),
        ("d.rs", "use crate::a::*;\nimpl A<u8> { fn d(&self) {} }"),
        ("e.rs", "use crate::A;\nmod inner { impl super::A<u16> { fn e(&self) {} } }"),
        ("f.rs", "use crate::A;\nimpl Drop for A<u8> { fn drop(&mut self) {} }"),
        ("g.rs", "use crate::A;\ntype G = A<u32>;\nimpl G { fn g(&self) {} }"),
    ];
    assert_eq!(counts(&files), ["x/a: A 6 2"]);
}

#[test]
fn types_of_one_name_are_counted_apart() {
    let files = [
        ("a.rs", "pub struct A { x: u8 }\nimpl A { fn a() {} }\nimpl crate::b::A { fn b() {} }"),
        (
            "b.rs",
            "pub enum A { B(u8, u8, u8), C { x: u8 } }\nmod c { struct A; impl A { fn c() {} } }",
        ),
        ("d.rs", "use crate::b::A;\nimpl A { fn d() {} }"),
    ];
    assert_eq!(counts(&files), ["x/a: A 1 1", "x/b/c: A 1 0", "x/b: A 2 3"]);
}

#[test]
fn only_a_type_above_a_limit_is_too_large() {
    let offences = |name: &str, methods, dispatching, fields| {
        let sizes = BTreeMap::from([(name.to_owned(), Size { methods, dispatching, fields })]);
        (many_methods(&sizes).remove(name), many_fields(&sizes).remove(name))
    };
    let (methods, fields) = (METHODS_MAX + 1, FIELDS_MAX + 1);
    assert_eq!(offences("x: A", METHODS_MAX, 0, FIELDS_MAX), (None, None));
    assert_eq!(offences("x: A", methods, 0, fields), (Some(methods), Some(fields)));
    assert_eq!(offences(DISPATCHER, methods + 9, 9, 0), (Some(methods), None));
    assert_eq!(offences("x: Node", methods, 9, 0), (Some(methods), None), "another Node");
}

#[test]
fn dispatching_is_one_call_on_a_field_or_one_match_of_such_calls() {
    let dispatches = |body| dispatches(&syn::parse_str(&format!("{{ {body} }}")).expect("a block"));
    for body in [
        "self.a.f()",
        "self.a.b.f(x, 1, *y, &mut self.c);",
        "match input { A(x) => self.a.f(x), B => { self.b.g(); } }",
    ] {
        assert!(dispatches(body), "{body}");
    }
    for body in [
        "",
        "self.a",
        "self.f()",
        "other.a.f()",
        "self.a.f().g()",
        "self.a.f(); self.b.g();",
        "self.a.f(x + 1)",
        "self.a.f(self.g())",
        "self.a.f(|x| x)",
        "if x { self.a.f() }",
        "match self.g() { A => self.a.f() }",
        "match x { A if y => self.a.f() }",
        "match x { A => self.a.f(), B => self.g() }",
        "match x { A => { self.a.f(); self.b.g() } }",
        "match x { A => match y { B => self.a.f() } }",
    ] {
        assert!(!dispatches(body), "{body}");
    }
}
