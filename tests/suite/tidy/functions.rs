//! No function may exceed 70 lines. A function that does not fit on one screen usually does two things.

use super::{assert_no_problems, rust_files};

/// The maximum length of a function, from its signature to its closing brace.
const FUNCTION_LINES_MAX: usize = 70;

/// Returns whether a line starts a function.
fn starts_function(line: &str) -> bool {
    let qualifiers = [
        "pub ",
        "pub(crate) ",
        "pub(super) ",
        "const ",
        "async ",
        "unsafe ",
        "extern \"C\" ",
    ];

    let mut rest = line.trim_start();
    while let Some(after_qualifier) = qualifiers.iter().find_map(|qualifier| rest.strip_prefix(qualifier)) {
        rest = after_qualifier;
    }
    rest.starts_with("fn ")
}

/// Returns the number of lines of the function whose signature is the first of `lines`.
fn function_len(lines: &[&str]) -> usize {
    let signature = lines[0];
    if signature.ends_with(['}', ';']) {
        return 1;
    }

    // rustfmt indents the last line like the first. It is a closing brace, or the end of a signature without a body.
    let indent = &signature[..signature.len() - signature.trim_start().len()];
    let is_last = |line: &str| {
        let Some(rest) = line.strip_prefix(indent) else {
            return false;
        };
        let ends_signature = rest.starts_with(')') && rest.ends_with(';');
        rest == "}" || ends_signature
    };
    lines.iter().take_while(|line| !is_last(line)).count() + 1
}

/// Regression: any statement that ended with `);` was taken for the end of its function.
#[test]
fn a_call_does_not_end_a_function() {
    let function = ["fn twice() {", "    once();", "    once();", "}"];
    assert_eq!(function_len(&function), function.len());
}

#[test]
fn functions_stay_short() {
    let mut problems = Vec::new();
    let mut count = 0;
    for (path, text) in rust_files() {
        let lines: Vec<&str> = text.lines().collect();
        for (start, line) in lines.iter().enumerate() {
            if !starts_function(line) {
                continue;
            }
            count += 1;

            let len = function_len(&lines[start..]);
            if len > FUNCTION_LINES_MAX {
                problems.push(format!(
                    "{path}:{}: {len} lines, {FUNCTION_LINES_MAX} allowed",
                    start + 1
                ));
            }
        }
    }

    assert!(count > 1000, "only {count} functions were found: the parser is broken");
    assert_no_problems(problems);
}
