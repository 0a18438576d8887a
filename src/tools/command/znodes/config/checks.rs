//! Inserts checks into a template's source, because the engine has no hooks for them.
//!
//! - A value that must exist gets a filter: `db.url` becomes `(db.url|__required(0))`, where 0 selects the message. The
//!   engine's strict mode cannot do this, as it also rejects `log.level|default("info")` if nothing below `log` is set.
//! - A comparison becomes a filter: `a < b` becomes `(a, "<", b)|__compare`. The engine orders values of different
//!   types by their type.
//! - A call gets the function's private name: `range(3)` becomes `range__(3)`. The engine has one scope for functions
//!   and variables, so a missing setting named `range` would be the function.
//!
//! Invariant: no line break is added or removed, so the line numbers in errors are the user's. The parser's spans have
//! exact ends, but only the spans of leaves have exact starts. An expression's start is therefore taken from its first
//! leaf.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::ops::Range;

use minijinja::machinery::ast::{BinOp, BinOpKind, Call, CallArg, Expr, Filter, Macro, Stmt, UnaryOpKind};

/// The filter that fails if its input is undefined or too large. Its argument is an index into [`Checked::names`].
pub(crate) const REQUIRED: &str = "__required";
/// The filter that evaluates a comparison. Its input alternates between operands and the names of tests, as in `(a,
/// "<", b)`. The name of a test is the operator without spaces, so `not in` becomes `notin`.
pub(crate) const COMPARE: &str = "__compare";
/// The functions that a template can call.
pub(crate) const FUNCTIONS: [&str; 4] = ["dict", "discover", "namespace", "range"];
/// What is appended to the name of a function.
pub(crate) const FUNCTION_SUFFIX: &str = "__";
/// The variable that holds all settings by their full keys.
pub(crate) const ALL_SETTINGS: &str = "settings";
/// The tests that ask what a value is, and so accept one that is missing.
const TYPE_TESTS: [&str; 8] = [
    "defined",
    "undefined",
    "none",
    "string",
    "number",
    "mapping",
    "sequence",
    "iterable",
];

/// A template with its checks.
pub(crate) struct Checked {
    pub source: String,
    /// For each required value, the position of the expression that names it in the original source.
    pub names: Vec<Range<usize>>,
    /// The dotted keys that the template looks up, such as `db.url`, each with its line.
    pub keys: Vec<(String, usize)>,
}

/// Whether an expression may be undefined where it is used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Required,
    Optional,
}
use Presence::{Optional, Required};

/// Inserts the checks into `source`, which was parsed as `template`.
pub(crate) fn insert(source: &str, template: &Stmt<'_>) -> Checked {
    let mut walk = Walk {
        source,
        edits: Vec::new(),
        names: Vec::new(),
        keys: Vec::new(),
        aliases: HashMap::new(),
        functions: FUNCTIONS.into(),
    };
    walk.statement(template);

    // The sort is stable, so the end of an inner expression stays before the end of an outer one.
    walk.edits.sort_by_key(|(range, _)| range.start);
    let mut checked = String::new();
    let mut copied = 0;
    for (range, text) in walk.edits {
        write!(checked, "{}{text}", &source[copied..range.start]).expect("writing to a String cannot fail");
        copied = range.end;
    }

    Checked {
        source: checked + &source[copied..],
        names: walk.names,
        keys: walk.keys,
    }
}

/// A traversal of a template's syntax tree, which collects the edits to its source.
struct Walk<'a> {
    source: &'a str,
    /// Parts of the source, each with its replacement.
    edits: Vec<(Range<usize>, String)>,
    names: Vec<Range<usize>>,
    keys: Vec<(String, usize)>,
    /// The functions that no macro has replaced.
    functions: Vec<&'static str>,
    /// The position of the lookup that was last assigned to each variable. An error quotes that lookup instead of the
    /// variable, because the lookup contains the setting's key.
    aliases: HashMap<&'a str, Range<usize>>,
}

impl Walk<'_> {
    fn statement(&mut self, statement: &Stmt<'_>) {
        match statement {
            Stmt::Template(template) => self.body(&template.children),
            Stmt::EmitExpr(emit) => self.expression(&emit.expr, Required),
            Stmt::ForLoop(each) => {
                self.expression(&each.iter, Required);
                self.expressions(&each.filter_expr, Optional);
                self.body(each.body.iter().chain(&each.else_body));
            }
            Stmt::IfCond(branch) => {
                self.expression(&branch.expr, Optional);
                self.body(branch.true_body.iter().chain(&branch.false_body));
            }
            Stmt::WithBlock(with) => {
                for (target, value) in &with.assignments {
                    self.assignment(target, value);
                }
                self.body(&with.body);
            }
            Stmt::Set(set) => self.assignment(&set.target, &set.expr),
            Stmt::SetBlock(block) => {
                self.expressions(&block.filter, Optional);
                self.body(&block.body);
            }
            Stmt::FilterBlock(block) => {
                self.expression(&block.filter, Optional);
                self.body(&block.body);
            }
            Stmt::AutoEscape(block) => self.body(&block.body),
            Stmt::Block(block) => self.body(&block.body),
            Stmt::Macro(declaration) => self.declaration(declaration),
            Stmt::CallBlock(block) => {
                self.arguments(&block.call.args, Required);
                self.declaration(&block.macro_decl);
            }
            Stmt::Do(call) => self.arguments(&call.call.args, Required),
            // There are no other templates to load.
            Stmt::EmitRaw(_) | Stmt::Import(_) | Stmt::FromImport(_) | Stmt::Extends(_) | Stmt::Include(_) => {}
        }
    }

    fn body<'s>(&mut self, statements: impl IntoIterator<Item = &'s Stmt<'s>>) {
        for statement in statements {
            self.statement(statement);
        }
    }

    fn declaration(&mut self, declaration: &Macro<'_>) {
        self.functions.retain(|name| *name != declaration.name);
        self.expressions(&declaration.defaults, Required);
        self.body(&declaration.body);
    }

    fn assignment(&mut self, target: &Expr<'_>, value: &Expr<'_>) {
        self.expression(value, Optional);
        if let (Expr::Var(_), Expr::Var(_) | Expr::GetAttr(_) | Expr::GetItem(_)) = (target, value)
            && let (Some(target), Some(value)) = (self.extent(target), self.extent(value))
        {
            self.aliases.insert(&self.source[target], value);
        }
    }

    /// Visits an expression, and adds the check for it if it is required.
    fn expression(&mut self, expression: &Expr<'_>, presence: Presence) {
        self.operands(expression, presence);
        if let Some(key) = key(expression) {
            self.keys.push((key, expression.span().end_line as usize));
        }
        if presence == Optional {
            return;
        }
        let Some(range) = self.extent(expression) else { return };

        let check = format!("|{REQUIRED}({})", self.names.len());
        match expression {
            // Enclose the lookup and its check in parentheses. Otherwise, in `a is eq b`, the check of `b` would apply
            // to the whole test.
            Expr::Var(_) | Expr::GetAttr(_) | Expr::GetItem(_) => self.enclose(&range, check + ")"),
            // The results of `*` and `or` are checked too. `*` can build a huge list from small operands, and `or` can
            // return its left operand, which is optional and so was not checked.
            Expr::BinOp(binary) if matches!(binary.op, BinOpKind::Mul | BinOpKind::ScOr) => {
                self.enclose(&range, format!("){check}"));
            }
            Expr::Filter(_) => self.edits.push((range.end..range.end, check)),
            _ => return,
        }
        let alias = self.aliases.get(&self.source[range.clone()]);
        self.names.push(alias.cloned().unwrap_or(range));
    }

    /// Visits the parts of an expression. Each kind of expression decides which of them may be undefined.
    fn operands(&mut self, expression: &Expr<'_>, presence: Presence) {
        match expression {
            Expr::Var(_) | Expr::Const(_) => {}
            Expr::GetAttr(get) => self.expression(&get.expr, Optional),
            Expr::GetItem(get) => {
                self.expression(&get.expr, Optional);
                self.expression(&get.subscript_expr, Required);
            }
            Expr::Slice(slice) => {
                self.expression(&slice.expr, Required);
                self.expressions([&slice.start, &slice.stop, &slice.step].into_iter().flatten(), Required);
            }
            Expr::UnaryOp(unary) => match unary.op {
                UnaryOpKind::Not => self.expression(&unary.expr, Optional),
                UnaryOpKind::Neg => self.expression(&unary.expr, Required),
            },
            Expr::BinOp(binary) => self.binary(expression, binary, presence),
            Expr::Compare(chain) => {
                let operands = [&chain.expr].into_iter().chain(chain.ops.iter().map(|step| &step.expr));
                self.comparison(expression, &operands.collect::<Vec<_>>());
            }
            Expr::IfExpr(branch) => {
                self.expression(&branch.test_expr, Optional);
                self.expressions([&branch.true_expr].into_iter().chain(&branch.false_expr), presence);
            }
            Expr::Filter(filter) => self.filter(filter),
            Expr::Test(test) => {
                let presence = if TYPE_TESTS.contains(&test.name) {
                    Optional
                } else {
                    Required
                };
                self.expression(&test.expr, presence);
                self.arguments(&test.args, Required);
            }
            Expr::Call(call) => self.call(call),
            Expr::List(list) => self.expressions(&list.items, Required),
            Expr::Tuple(tuple) => self.expressions(&tuple.items, Required),
            Expr::Map(map) => self.expressions(map.keys.iter().chain(&map.values), Required),
        }
    }

    /// Visits a call, and gives one of the [`FUNCTIONS`] its private name.
    fn call(&mut self, call: &Call<'_>) {
        if matches!(&call.expr, Expr::Var(function) if self.functions.contains(&function.id)) {
            let name_end = end(&call.expr);
            self.edits.push((name_end..name_end, FUNCTION_SUFFIX.to_owned()));
        }
        self.expression(&call.expr, Optional);
        self.arguments(&call.args, Required);
    }

    fn binary(&mut self, whole: &Expr<'_>, binary: &BinOp<'_>, presence: Presence) {
        use BinOpKind::{Eq, Gt, Gte, In, Lt, Lte, Ne, ScAnd, ScOr};

        let both = [&binary.left, &binary.right];
        match binary.op {
            Eq | Ne | Lt | Lte | Gt | Gte | In => self.comparison(whole, &both),
            ScAnd => self.expressions(both, presence),
            ScOr => {
                self.expression(&binary.left, Optional);
                self.expression(&binary.right, presence);
            }
            _ => self.expressions(both, Required),
        }
    }

    fn filter(&mut self, filter: &Filter<'_>) {
        let is_default = matches!(filter.name, "default" | "d");
        let presence = if is_default { Optional } else { Required };

        // Leave `settings|items` unchecked. It is valid, but the check rejects any use of `settings` as a value.
        let is_all_settings = matches!(&filter.expr, Some(Expr::Var(variable)) if variable.id == ALL_SETTINGS);
        let lists_all_settings = is_all_settings && filter.name == "items";
        if !lists_all_settings {
            self.expressions(&filter.expr, presence);
        }
        self.arguments(&filter.args, presence);
    }

    fn expressions<'e>(&mut self, expressions: impl IntoIterator<Item = &'e Expr<'e>>, presence: Presence) {
        for expression in expressions {
            self.expression(expression, presence);
        }
    }

    fn arguments(&mut self, arguments: &[CallArg<'_>], presence: Presence) {
        for argument in arguments {
            let (CallArg::Pos(value)
            | CallArg::Kwarg(_, value)
            | CallArg::PosSplat(value)
            | CallArg::KwargSplat(value)) = argument;
            self.expression(value, presence);
        }
    }

    /// Rewrites a comparison as a call to [`COMPARE`], by turning each operator into a string between commas.
    fn comparison(&mut self, whole: &Expr<'_>, operands: &[&Expr<'_>]) {
        self.expressions(operands.iter().copied(), Required);
        let Some(range) = self.extent(whole) else { return };
        for left in &operands[..operands.len() - 1] {
            let operator = self.operator_after(left);
            // The whitespace is kept outside the string, because it may contain line breaks.
            let characters = self.source[operator.clone()].chars();
            let (test, spaces): (String, String) = characters.partition(|c| !c.is_whitespace());
            self.edits.push((operator, format!(", {test:?},{spaces}")));
        }
        self.enclose(&range, format!(")|{COMPARE}"));
    }

    /// Returns the position of the comparison operator that follows `operand`.
    fn operator_after(&self, operand: &Expr<'_>) -> Range<usize> {
        // Only closing parentheses, commas and spaces can come between an operand and the operator.
        let rest = self.source[end(operand)..].trim_start_matches(|c: char| c.is_whitespace() || "),".contains(c));
        let start = self.source.len() - rest.len();
        let len = match rest.find(|c| !"<>=!".contains(c)) {
            // The operator is `in` or `not in`.
            Some(0) | None => rest.find("in").map_or(0, |offset| offset + "in".len()),
            Some(len) => len,
        };
        start..start + len
    }

    /// Inserts an opening parenthesis before `range`, and `closing` after it.
    fn enclose(&mut self, range: &Range<usize>, closing: String) {
        self.edits.push((range.start..range.start, "(".to_owned()));
        self.edits.push((range.end..range.end, closing));
    }

    /// Returns the position of an expression, apart from parentheses that it starts with. The filters of a `{% filter
    /// %}` block have no input, and so no position.
    fn extent(&self, expression: &Expr<'_>) -> Option<Range<usize>> {
        Some(self.start(expression)?..end(expression))
    }

    fn start(&self, expression: &Expr<'_>) -> Option<usize> {
        let own = expression.span().start_offset as usize;
        match expression {
            Expr::GetAttr(get) => self.start(&get.expr),
            Expr::GetItem(get) => self.start(&get.expr),
            Expr::Slice(slice) => self.start(&slice.expr),
            Expr::BinOp(binary) => self.start(&binary.left),
            Expr::Compare(chain) => self.start(&chain.expr),
            Expr::IfExpr(branch) => self.start(&branch.true_expr),
            Expr::Filter(filter) => self.start(filter.expr.as_ref()?),
            Expr::Test(test) => self.start(&test.expr),
            Expr::Call(call) => self.start(&call.expr),
            // `not a` and `-a` start before their operand. `a is not b` and `a not in b` start with it.
            Expr::UnaryOp(unary) => {
                let is_prefix = ["not", "-"].iter().any(|prefix| self.source[own..].starts_with(prefix));
                let operand = self.start(&unary.expr)?;
                Some(if is_prefix { own.min(operand) } else { operand })
            }
            Expr::Var(_) | Expr::Const(_) | Expr::List(_) | Expr::Tuple(_) | Expr::Map(_) => Some(own),
        }
    }
}

/// Returns the key that `db.url` or `db["url"]` stands for.
fn key(expression: &Expr<'_>) -> Option<String> {
    match expression {
        Expr::Var(variable) => Some(variable.id.to_owned()),
        Expr::GetAttr(get) => Some(format!("{}.{}", key(&get.expr)?, get.name)),
        Expr::GetItem(get) => {
            let Expr::Const(name) = &get.subscript_expr else {
                return None;
            };
            Some(format!("{}.{}", key(&get.expr)?, name.value))
        }
        _ => None,
    }
}

fn end(expression: &Expr<'_>) -> usize {
    expression.span().end_offset as usize
}
