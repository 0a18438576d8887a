//! Formats an error and its chain of causes as one line.

use std::error::Error;

/// Returns the error's message followed by each of its causes. Causes that the text already contains are skipped,
/// because many errors include the OS error themselves.
pub fn with_cause(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let message = cause.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        next = cause.source();
    }
    text
}
