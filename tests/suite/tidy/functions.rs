//! No function may exceed 70 lines. A function that does not fit on one screen usually does two things.

use super::{assert_no_problems, rust_files};

/// The maximum length of a function, from its signature to its closing brace.
const FUNCTION_LINES_MAX: usize = 70;

/// Returns whether a line starts a function.
fn starts_function(line: &str) -> bool {
    let words = [
        "pub ",
        "pub(crate) ",
        "pub(super) ",
        "const ",
        "async ",
        "unsafe ",
        "extern \"C\" ",
    ];
    let mut rest = line.trim_start();
    while let Some(behind) = words.iter().find_map(|word| rest.strip_prefix(word)) {
        rest = behind;
    }
    rest.starts_with("fn ")
}

#[test]
fn functions_stay_short() {
    let mut problems = Vec::new();
    let mut count = 0;
    for (path, text) in rust_files() {
        let lines: Vec<&str> = text.lines().collect();
        for (start, line) in lines.iter().enumerate().filter(|(_, line)| starts_function(line)) {
            let indent = &line[..line.len() - line.trim_start().len()];
            // rustfmt indents the closing brace like the signature, unless the function is on one line.
            let is_end = |line: &&str| {
                line.strip_prefix(indent)
                    .is_some_and(|rest| rest == "}" || rest.ends_with(");"))
            };
            let len = if line.ends_with(['}', ';']) {
                1
            } else {
                lines[start..].iter().take_while(|line| !is_end(line)).count() + 1
            };
            count += 1;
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
