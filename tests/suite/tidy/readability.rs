//! The rules for readable code that Clippy has no lint for.

use regex::Regex;

use super::{assert_no_problems, rust_files, without_tests};

#[test]
fn values_are_bound_one_at_a_time() {
    // Matches a statement that binds several values at once: a tuple pattern, and after the `=` a tuple expression, the
    // opening parenthesis of one that continues on the next line, or `Default::default()`.
    let packed = Regex::new(r"^ *(let )?\(.*,.*\)(: .*)? = (\(.*,.*\);|\(|Default::default\(\);)$").unwrap();

    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        for (index, line) in text.lines().enumerate() {
            if packed.is_match(line) {
                problems.push(format!("{path}:{}: use one statement for each value", index + 1));
            }
        }
    }
    assert_no_problems(problems);
}

/// A local variable that is always true or always false only names an argument.
#[test]
fn no_variable_only_names_a_boolean() {
    let named_boolean = Regex::new(r"^ *let \w+(: bool)? = (true|false);").unwrap();

    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        for (index, line) in text.lines().enumerate() {
            if named_boolean.is_match(line) {
                let advice = "give the function an enum or a second name, or use a constant if it cannot change";
                problems.push(format!("{path}:{}: {advice}", index + 1));
            }
        }
    }
    assert_no_problems(problems);
}

/// The compiler's `missing_docs` lint covers only what other crates can reach.
#[test]
fn functions_that_other_modules_can_call_have_a_doc_comment() {
    let visible_function = Regex::new(r"^ *pub(\(.*?\))? (const |async |unsafe )*fn ").unwrap();

    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        let lines: Vec<&str> = without_tests(&text).collect();
        for (index, line) in lines.iter().enumerate() {
            if visible_function.is_match(line) && !ends_with_doc_comment(&lines[..index]) {
                problems.push(format!("{path}:{}: add a doc comment", index + 1));
            }
        }
    }
    assert_no_problems(problems);
}

/// Returns whether the comments and attributes at the end of `lines` include a doc comment.
fn ends_with_doc_comment(lines: &[&str]) -> bool {
    let ends_previous_item = |line: &str| line.is_empty() || line.ends_with(['{', '}', ';']);
    for line in lines.iter().rev() {
        if line.trim_start().starts_with("///") {
            return true;
        }
        if ends_previous_item(line) {
            break;
        }
    }
    false
}
