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

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::PathBuf;

    use storage::{OpenError, TruncateError};

    use super::*;
    use crate::server::error::RunError;

    #[test]
    fn each_cause_is_told_once() {
        let source = io::Error::other("the disk is gone");
        let io = OpenError::Io { doing: "open", path: PathBuf::from("/data/1"), source };
        assert_eq!(with_cause(&io).matches("the disk is gone").count(), 1, "{}", with_cause(&io));
        let deep = TruncateError::Unreachable(storage::ReadError::Closed);
        assert!(with_cause(&deep).ends_with(": a sync of the log has failed before"), "{}", with_cause(&deep));
    }

    #[test]
    fn a_refused_start_says_why_a_record_is_not_understood() {
        let path = PathBuf::from("/data/log.1");
        let refused = OpenError::Refused { path, seq: 0x10_0000_0007, source: "unknown type 99".into() };
        let text = with_cause(&RunError::Recovery(refused.into()));
        assert!(text.ends_with("can't be understood: unknown type 99"), "{text}");
    }
}
