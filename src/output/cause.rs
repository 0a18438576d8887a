//! An error for people: with everything that led to it, in one line.

use std::error::Error;

/// The error, and behind it each cause whose words are not in the text yet: many errors name the kernel's reason themselves.
pub fn with_cause(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let words = cause.to_string();
        if !text.contains(&words) {
            text = format!("{text}: {words}");
        }
        next = cause.source();
    }
    text
}
