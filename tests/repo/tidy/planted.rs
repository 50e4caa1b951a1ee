//! A planted bug takes one line of the product: `planted(Mutant::X)` stands in one place, as a term of a condition.
//!
//! The check works out which conditions are constant while no bug is planted. A branch that then never runs is the
//! bug's own code, and so is a variable or an argument that then never changes. The one form that is allowed is a
//! choice between two values on the line of the call: `if planted(Mutant::X) { 0 } else { limit }`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use base::probe::Mutant;
use syn::{
    BinOp, Expr, ExprIf, Stmt, UnOp,
    spanned::Spanned,
    visit::{self, Visit},
};

use super::{
    exceptions::{self, LARGE_BUGS},
    product::{parse, product},
};

/// Maximum number of planted bugs in the kill table. Each should test something that no other one does.
const KILL_TABLE_MAX: usize = 45;

#[test]
fn planted_bugs_are_few_and_take_one_line() {
    let in_table = Mutant::IN_KILL_TABLE.len();
    assert!(in_table <= KILL_TABLE_MAX, "the kill table has {in_table} bugs");
    let mut bugs = Bugs::default();
    for (path, text) in product("src").filter(|(_, text)| text.contains("Mutant::")) {
        bugs.read(path, text);
    }
    for mutant in Mutant::ALL {
        assert!(bugs.parts.contains_key(&format!("{mutant:?}")), "{mutant:?} is planted nowhere");
    }
    let mut found = BTreeMap::new();
    for (name, parts) in bugs.parts.into_iter().filter(|(_, parts)| parts.len() > 1) {
        println!("{name}: {parts:?}");
        found.insert(name, parts.len());
    }
    let advice = "Plant the bug as one term of a condition that the product needs anyway.";
    exceptions::check(&found, LARGE_BUGS, advice);
}

#[derive(Default)]
struct Bugs {
    file: String,
    /// Describes each place that names a bug, and each piece of code that exists only for that bug.
    parts: BTreeMap<String, BTreeSet<String>>,
}

impl Bugs {
    fn read(&mut self, path: &Path, text: &str) {
        self.file = path.display().to_string();
        self.visit_file(&parse(path, text));
    }

    fn add(&mut self, bug: &str, what: &str, at: &impl Spanned) {
        let part = format!("{what} at {}:{}", self.file, at.span().start().line);
        self.parts.entry(bug.to_owned()).or_default().insert(part);
    }

    fn check_branches(&mut self, choice: &ExprIf) {
        let Some((bug, holds)) = constant(&choice.cond) else { return };
        let leaves = matches!(
            choice.then_branch.stmts.last(),
            Some(Stmt::Expr(Expr::Break(_) | Expr::Continue(_) | Expr::Return(_), _))
        );
        let has_else = choice.else_branch.is_some();
        let is_choice_of_values = has_else && is_one_line(choice);
        if (!holds || has_else || leaves) && !is_choice_of_values {
            self.add(&bug, "a branch", choice);
        }
    }

    fn check_value(&mut self, value: &Expr, what: &str) {
        if let Some((bug, _)) = constant(value) {
            self.add(&bug, what, value);
        }
    }
}

impl Visit<'_> for Bugs {
    fn visit_path(&mut self, path: &syn::Path) {
        if let Some(bug) = bug_named(path) {
            self.add(&bug, "named", path);
        }
    }

    /// The parser does not read the arguments of macros, so a bug there might have any code.
    fn visit_macro(&mut self, call: &syn::Macro) {
        for rest in call.tokens.to_string().split("Mutant :: ").skip(1) {
            let bug: String = rest.chars().take_while(char::is_ascii_alphanumeric).collect();
            self.add(&bug, "named", call);
            self.add(&bug, "a macro", call);
        }
    }

    fn visit_expr(&mut self, expr: &Expr) {
        if let Some(bug) = bug_planted(expr) {
            return self.add(&bug, "planted", expr);
        }
        match expr {
            Expr::Assign(assignment) => self.check_value(&assignment.right, "a variable"),
            Expr::Binary(_) if constant(expr).is_some() && !is_one_line(expr) => {
                self.check_value(expr, "a condition of several lines");
            }
            Expr::Call(call) if !is_path(&call.func, &["usize", "from"]) => {
                call.args.iter().for_each(|argument| self.check_value(argument, "an argument"));
            }
            Expr::If(choice) => self.check_branches(choice),
            Expr::MethodCall(call) => {
                call.args.iter().for_each(|argument| self.check_value(argument, "an argument"));
                if let Some((bug, false)) = constant(&call.receiver) {
                    self.add(&bug, "a call", call);
                }
            }
            Expr::Path(path) => {
                if let Some(bug) = bug_named(&path.path) {
                    self.add(&bug, "a use outside `planted`", path);
                }
            }
            Expr::While(repeated) => self.check_value(&repeated.cond, "a loop"),
            _ => {}
        }
        visit::visit_expr(self, expr);
    }

    fn visit_field_value(&mut self, field: &syn::FieldValue) {
        self.check_value(&field.expr, "a field");
        visit::visit_field_value(self, field);
    }

    fn visit_local_init(&mut self, init: &syn::LocalInit) {
        self.check_value(&init.expr, "a variable");
        visit::visit_local_init(self, init);
    }

    fn visit_pat_guard(&mut self, arm: &syn::PatGuard) {
        if let Some((bug, false)) = constant(&arm.guard) {
            self.add(&bug, "an arm", arm);
        }
        visit::visit_pat_guard(self, arm);
    }
}

/// If a condition is constant while no bug is planted, returns the bug that changes it, and the constant.
fn constant(expr: &Expr) -> Option<(String, bool)> {
    match expr {
        Expr::Binary(binary) if matches!(binary.op, BinOp::And(_) | BinOp::Or(_)) => {
            let decisive = matches!(binary.op, BinOp::Or(_));
            match (constant(&binary.left), constant(&binary.right)) {
                (Some(term), _) | (_, Some(term)) if term.1 == decisive => Some(term),
                (left, right) => left.and(right),
            }
        }
        Expr::Paren(inner) => constant(&inner.expr),
        Expr::Unary(unary) if matches!(unary.op, UnOp::Not(_)) => {
            constant(&unary.expr).map(|(bug, value)| (bug, !value))
        }
        _ => Some((bug_planted(expr)?, false)),
    }
}

/// Returns the `X` of `planted(Mutant::X)`.
fn bug_planted(expr: &Expr) -> Option<String> {
    let Expr::Call(call) = expr else { return None };
    let Expr::Path(argument) = call.args.first()? else { return None };
    bug_named(&argument.path).filter(|_| is_path(&call.func, &["planted"]))
}

/// Returns the `X` of `Mutant::X`.
fn bug_named(path: &syn::Path) -> Option<String> {
    let mut from_end = path.segments.iter().rev();
    let (name, owner) = (from_end.next()?, from_end.next()?);
    (owner.ident == "Mutant").then(|| name.ident.to_string())
}

/// Whether an expression is a path that ends with `names`.
fn is_path(expr: &Expr, names: &[&str]) -> bool {
    let Expr::Path(path) = expr else { return false };
    let segments = path.path.segments.iter().map(|segment| segment.ident.to_string());
    segments.rev().take(names.len()).eq(names.iter().rev().copied())
}

fn is_one_line(node: &impl Spanned) -> bool {
    let span = node.span();
    span.start().line == span.end().line
}

/// Returns the number of parts of the bug `X` in the body of a function. `BUG` stands for the call that plants `X`.
fn parts(body: &str) -> usize {
    let mut bugs = Bugs::default();
    let body = body.replace("BUG", "planted(Mutant::X)");
    bugs.read(Path::new("a.rs"), &format!("fn f() {{\n{body}\n}}"));
    bugs.parts.get("X").map_or(0, BTreeSet::len)
}

#[test]
fn a_term_of_a_condition_is_one_part() {
    for body in [
        "if a || BUG {\n return;\n} else {\n g();\n}",
        "if a\n && !BUG\n{\n return;\n}",
        "if !BUG {\n g();\n}",
        "let is_new = a\n || (BUG && b);",
        "let limit = if BUG { 0 } else { limit };",
        "match a { A if b || BUG => g(), B if !planted(Mutant::Y) => h() }",
        "let a = a.filter(|_| !BUG);",
        "let a = a.skip(usize::from(BUG));",
        "(!BUG).then_some(a)",
        "a &= probe::BUG; // BUG",
        "g(a && !BUG, \"BUG\")",
    ] {
        assert_eq!(parts(body), 1, "{body}");
    }
}

#[test]
fn a_second_place_or_code_of_its_own_is_a_second_part() {
    for body in [
        "g(a || BUG);\nh(b || BUG);",
        "if BUG {\n g();\n}",
        "if a && BUG {\n g();\n}",
        "if planted(Mutant::Y) || !BUG {\n g();\n} else {\n h();\n}",
        "if !BUG {\n return a;\n}\nb",
        "if a {\n g();\n} else if BUG {\n h();\n}",
        "let a = if BUG {\n 0\n} else {\n a\n};",
        "while BUG && g() {}",
        "match a { A if BUG => g(), _ => {} }",
        "a || (BUG\n && b)",
        "let is_hasty = BUG && a;",
        "self.is_hasty = BUG;",
        "A { is_hasty: BUG }",
        "let kept = BUG.then(|| a.clone());",
        "a.off_by(1, BUG)",
        "g(!BUG)",
        "a || planted(if b { Mutant::X } else { Mutant::Y })",
        "matches!(a, A if BUG)",
    ] {
        assert!(parts(body) > 1, "{body}");
    }
}
