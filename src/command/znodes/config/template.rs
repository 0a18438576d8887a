//! Evaluates a Jinja template, within limits on its size and its work.
//!
//! A missing setting is an error unless the template provides for it, and so is a comparison of text with a number.
//! `checks` inserts the calls to the filters that detect both.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use minijinja::machinery::{Token, parse, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, ValueKind, ValueOrKwargs, from_args};
use minijinja::{Environment, Error, ErrorKind, State, UndefinedBehavior, Value, filters, tests};
use output::cause::with_cause;
use recipe::config::RawSettings;

use super::checks::{self, ALL_SETTINGS, COMPARE, FUNCTION_SUFFIX, FUNCTIONS, REQUIRED};
use super::variables::{self, UsedKeys};

/// The stack that [`render`] needs. The engine recurses over expressions, `elif` branches and nested values, and the
/// limits below bound their depth. Only the pages that it touches use memory.
pub const STACK_LEN: usize = 256 << 20;
/// The limit on the tokens in one tag, and on the `elif` branches in a template.
const TOKENS_MAX: usize = 2_000;
/// The limit on work. A step is one instruction or 64 bytes of data, so it also limits memory to about 128 MB.
const STEPS_MAX: u64 = 2_000_000;
const BYTES_PER_STEP: usize = 64;
const ITEMS_PER_STEP: usize = 8;
/// The limit on lists and maps within each other. Settings and the JSON of instances stay below it.
const VALUE_DEPTH_MAX: usize = 200;

type Comparison = fn(&Value, &Value) -> bool;
type OrderingFilter = fn(&State, Value, Kwargs) -> Result<Value, Error>;

/// The names of the engine's tests that compare two values, each with the comparison.
const COMPARISONS: [(&[&str], Comparison); 6] = [
    (&["==", "eq", "equalto"], tests::is_eq),
    (&["!=", "ne"], tests::is_ne),
    (&["<", "lt", "lessthan"], tests::is_lt),
    (&["<=", "le"], tests::is_le),
    (&[">", "gt", "greaterthan"], tests::is_gt),
    (&[">=", "ge"], tests::is_ge),
];

/// Renders the template in the file at `path`. `discover` returns the instances of the service at a path. The keys
/// that the template looks up are added to `used`.
///
/// It blocks, and needs a stack of [`STACK_LEN`].
pub fn render(
    path: &Path,
    settings: &RawSettings,
    used: &UsedKeys,
    discover: impl Fn(&str) -> Result<Value, String> + Send + Sync + 'static,
) -> Result<String, String> {
    let source = user_file::read_text(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut environment = environment();
    environment.add_function("discover", move |path: &str| discover(path).map_err(invalid));
    let globals: Vec<_> = environment
        .globals()
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    for (name, function) in globals {
        environment.remove_global(&name);
        if FUNCTIONS.contains(&name.as_str()) {
            environment.add_global(name + FUNCTION_SUFFIX, function);
        }
    }
    evaluate(environment, source.into(), settings, used).map_err(|error| {
        let line = error.line().map_or_else(String::new, |line| format!(":{line}"));
        format!("{}{line}: {}", path.display(), describe(&error))
    })
}

fn environment() -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment.set_fuel(Some(STEPS_MAX));
    let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
    environment.set_syntax(syntax.expect("the default delimiters are valid"));
    environment.add_filter(COMPARE, compare);
    environment.add_filter("join", join);
    for (name, filter) in [
        ("min", filters::min as OrderingFilter),
        ("max", filters::max),
        ("sort", filters::sort),
    ] {
        environment.add_filter(name, move |state: &State, items: Value, named: Kwargs| {
            let all: Vec<Value> = items.try_iter().into_iter().flatten().collect();
            all.windows(2)
                .try_for_each(|pair| check_comparable(&pair[0], &pair[1]))?;
            filter(state, items, named)
        });
    }
    for (names, holds) in COMPARISONS {
        for name in names {
            environment.add_test(*name, move |a: &Value, b: &Value| {
                check_comparable(a, b).map(|()| holds(a, b))
            });
        }
    }
    let is_number = |value: &Value| check_comparable(value, &Value::from(0));
    let is_boolean = |value: &Value| check_comparable(value, &Value::from(true));
    environment.add_test("true", move |a: &Value| is_boolean(a).map(|()| tests::is_true(a)));
    environment.add_test("false", move |a: &Value| is_boolean(a).map(|()| tests::is_false(a)));
    environment.add_test("odd", move |a: Value| is_number(&a).map(|()| tests::is_odd(a)));
    environment.add_test("even", move |a: Value| is_number(&a).map(|()| tests::is_even(a)));
    environment.add_test("divisibleby", move |a: &Value, b: &Value| {
        match is_number(a).and(is_number(b)) {
            Ok(()) if !b.is_true() => Err(invalid("cannot divide by zero".to_owned())),
            checked => checked.map(|()| tests::is_divisibleby(a, b)),
        }
    });
    environment.add_test("in", is_in);
    environment.add_test("notin", |state: &State, a: &Value, b: &Value| {
        is_in(state, a, b).map(|is_in| !is_in)
    });
    environment
}

fn evaluate(
    mut environment: Environment<'_>,
    source: Arc<str>,
    settings: &RawSettings,
    used: &UsedKeys,
) -> Result<String, Error> {
    check_depth(&source, environment.syntax())?;
    let checked = checks::insert(&source, &parse(&source, "", environment.syntax().clone())?);
    checked
        .keys
        .iter()
        .try_for_each(|(key, line)| check_reachable(settings, key, *line))?;
    let all = variables::flat(settings, used);
    environment.add_global(ALL_SETTINGS, all.clone());
    environment.add_filter(
        REQUIRED,
        move |state: &State, value: Value, index: usize| match checked.names.get(index) {
            Some(name) if value.is_undefined() => Err(missing(&source, name.clone())),
            _ if tests::is_sameas(&value, &all) => Err(invalid(
                "settings holds all settings; write settings[\"KEY\"], or loop over settings|items".to_owned(),
            )),
            _ => charge(state, &value, 0).map(|()| value),
        },
    );
    environment.render_str(&checked.source, variables::nested(settings, used))
}

/// Rejects a key that exists, but is hidden by the value of its parent.
fn check_reachable(settings: &RawSettings, key: &str, line: usize) -> Result<(), Error> {
    let Some((parent, _)) = key
        .rsplit_once('.')
        .filter(|(parent, _)| settings.contains_key(*parent))
    else {
        return Ok(());
    };
    let below = format!("{key}.");
    let first_below = settings
        .range(below.clone()..)
        .next()
        .filter(|(next, _)| next.starts_with(&below));
    let Some((hidden, _)) = settings.get_key_value(key).or(first_below) else {
        return Ok(());
    };
    Err(invalid(format!(
        "line {line} uses {key}, but {parent} has a value too; write settings[{hidden:?}]"
    )))
}

/// Rejects the constructs that the parser would recurse over without a limit. It leaves syntax errors to the parser.
fn check_depth(source: &str, syntax: &SyntaxConfig) -> Result<(), Error> {
    let mut tokens = 0;
    let mut branches = 0;
    for (token, span) in tokenize(source, false, syntax.clone()).map_while(Result::ok) {
        tokens = if matches!(token, Token::VariableStart | Token::BlockStart) {
            0
        } else {
            tokens + 1
        };
        branches += usize::from(matches!(token, Token::Ident("elif")));
        if tokens.max(branches) > TOKENS_MAX {
            let limit = format!("the limit of {TOKENS_MAX} tokens in a tag, or of as many elif branches");
            return Err(invalid(format!(
                "line {} exceeds {limit}; simplify the template",
                span.start_line
            )));
        }
    }
    Ok(())
}

/// Charges steps for everything that a list or map contains. The engine prints or compares one in a single step, although
/// it may be huge by repeating its parts, or endless by containing itself.
///
/// It also rejects the items that the engine would print as placeholders: missing ones, and those that are not text.
fn charge(state: &State, value: &Value, depth: usize) -> Result<(), Error> {
    if value.kind() == ValueKind::Invalid {
        return Err(invalid(value.to_string()));
    }
    let Some(items) = value.as_object().and_then(|_| value.try_iter().ok()) else {
        return state.consume_fuel((value.as_str().map_or(0, str::len) / BYTES_PER_STEP) as u64);
    };
    if depth == VALUE_DEPTH_MAX {
        return Err(invalid(format!(
            "a value contains itself, or exceeds the limit of {VALUE_DEPTH_MAX} levels"
        )));
    }
    let len = value
        .len()
        .or_else(|| Some(value.try_iter().ok()?.count()))
        .unwrap_or_default();
    state.consume_fuel(len.div_ceil(ITEMS_PER_STEP) as u64)?;
    for item in items {
        if depth == 0 && item.is_undefined() {
            return Err(invalid(
                "an item is not set; check the attribute's name, or give map a default=".to_owned(),
            ));
        }
        let item = if value.kind() == ValueKind::Map {
            value.get_item(&item)?
        } else {
            item
        };
        charge(state, &item, depth + 1)?;
    }
    Ok(())
}

fn missing(source: &str, name: Range<usize>) -> Error {
    let rest = &source[name.start..];
    let key = rest
        .split(|c: char| !c.is_alphanumeric() && !"._-".contains(c))
        .next()
        .unwrap_or(rest);
    invalid(if key.len() > name.len() && !key.ends_with('-') {
        format!(
            "{} is not set; a hyphen subtracts, so write settings[{key:?}] to use that key",
            &source[name]
        )
    } else {
        format!(
            "{} is not set; set it, or give it a default with |default(\"...\")",
            &source[name]
        )
    })
}

fn compare(state: &mut State, chain: Vec<Value>) -> Result<bool, Error> {
    for step in chain.windows(3).step_by(2) {
        if !state.perform_test(
            step[1].as_str().unwrap_or_default(),
            &[step[0].clone(), step[2].clone()],
        )? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_in(state: &State, item: &Value, container: &Value) -> Result<bool, Error> {
    let is_found = tests::is_in(state, item, container)?;
    if !is_found
        && container.as_object().is_some()
        && let Some(first) = container.try_iter()?.next()
    {
        check_comparable(item, &first)?;
    }
    Ok(is_found)
}

fn check_comparable(a: &Value, b: &Value) -> Result<(), Error> {
    // The values stay out of the message, because they may be secrets.
    let (other, advice) = match (a.kind(), b.kind()) {
        (ValueKind::String, ValueKind::Number) | (ValueKind::Number, ValueKind::String) => {
            ("a number", "convert it with |int or |float")
        }
        (ValueKind::String, ValueKind::Bool) | (ValueKind::Bool, ValueKind::String) => {
            ("a boolean", "compare it with \"true\" or \"false\" in quotes")
        }
        _ => return Ok(()),
    };
    Err(invalid(format!(
        "cannot compare text with {other}; every setting is text, so {advice}"
    )))
}

/// Replaces the engine's `join`, which prints nothing for the items that lack its `attribute`.
fn join(state: &mut State, arguments: Rest<ValueOrKwargs>) -> Result<Value, Error> {
    let arguments = arguments.into_values();
    let (positional, named): (&[Value], Kwargs) = from_args(&arguments)?;
    let attribute = positional.get(2).cloned().or(named.peek::<Option<Value>>("attribute")?);
    if let (Some(items), Some(attribute)) = (positional.first(), attribute) {
        let selection = Kwargs::from_iter([("attribute", attribute)]);
        let selected = state.apply_filter("map", &[items.clone(), selection.into()])?;
        charge(state, &selected, 0)?;
    }
    Value::from_function(filters::join).call(state, &arguments)
}

fn invalid(text: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, text)
}

fn describe(error: &Error) -> String {
    let cause = std::error::Error::source(error).map_or_else(String::new, |cause| format!(": {}", with_cause(cause)));
    match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => format!("exceeds the limit of {STEPS_MAX} steps; check its loops and repetitions"),
        (ErrorKind::InvalidOperation, Some(detail)) => format!("{detail}{cause}"),
        (kind, Some(detail)) => format!("{kind}: {detail}{cause}"),
        (kind, None) => format!("{kind}{cause}"),
    }
}

/// Inserts the checks into a template.
///
/// # Panics
/// If a valid template is no longer valid afterwards, or its number of lines has changed.
pub fn fuzz_template(bytes: &[u8]) {
    let Ok(source) = user_file::text(bytes) else { return };
    let syntax = environment().syntax().clone();
    let Ok(template) = check_depth(source, &syntax).and_then(|()| parse(source, "", syntax.clone())) else {
        return;
    };
    let checked = checks::insert(source, &template).source;
    assert_eq!(checked.matches('\n').count(), source.matches('\n').count());
    if let Err(error) = parse(&checked, "", syntax) {
        // The checks add parentheses, which count towards the parser's limit on nesting.
        assert!(error.to_string().contains("recursion"), "{checked}: {error}");
    }
}
