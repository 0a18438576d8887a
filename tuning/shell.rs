//! Quotes paths for commands that an operator will paste into a shell.
//!
//! Invariant: the shell interprets no part of a quoted path, and no command mistakes it for an option.

use std::borrow::Cow;
use std::path::Path;

use shlex::Quoter;

/// Returns `path` as one shell word, quoted if necessary.
pub fn quoted(path: impl AsRef<Path>) -> String {
    let path = path.as_ref().to_string_lossy();
    let path = if path.starts_with('-') {
        Cow::Owned(format!("./{path}"))
    } else {
        path
    };
    // A valid path has no NUL byte. If there is one, let the kernel reject it.
    Quoter::new()
        .allow_nul(true)
        .quote(&path)
        .expect("only a zero byte is refused")
        .into_owned()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_path_is_one_word() {
        for (path, word) in [
            ("/data/zk-1", "/data/zk-1"),
            ("/my data", "'/my data'"),
            ("/a;rm -r $HOME", "'/a;rm -r $HOME'"),
            ("-rf", "./-rf"),
            ("", "''"),
        ] {
            assert_eq!(quoted(path), word);
        }
    }

    /// Regression test: quoting does not protect a leading dash, so the command still parsed `'-rf'` as options.
    #[test]
    fn a_shell_reads_the_path_that_was_meant() {
        let names = [
            "it's", "a b", "$HOME", "`id`", "\"", "\\", "a\nb", "~", "*", "#", "!!", "^a'", "&", "é", "-rf", "% =",
        ];
        for name in names {
            let output = Command::new("sh")
                .args(["-c", &format!("printf %s {}", quoted(name))])
                .output()
                .unwrap();
            let printed = Path::new(OsStr::from_bytes(&output.stdout));
            assert_eq!(printed.strip_prefix(".").unwrap_or(printed), Path::new(name));
        }
    }
}
