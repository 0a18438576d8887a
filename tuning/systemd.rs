//! Escapes paths and arguments for systemd unit files. The rules depend on the setting:
//!
//! ```text
//!                      lists of paths   program of ExecStart=   its arguments   WorkingDirectory=
//! quotes, \\ and \"    yes              yes                     yes             no: they would be part of the path
//! %% for a per cent    yes              yes                     yes             yes
//! $$ for a dollar      no               no                      yes             no
//! ```
//!
//! Paths with line breaks are not supported, because only some settings can escape them. See [`fits`].

use std::path::Path;

/// A shell wrapper for programs whose path systemd rejects. The shell receives the path as an argument.
const SHELL: &str = r#"/bin/sh -c "exec \"$$0\" \"$$@\"""#;

/// Whether `text` can be written in a unit file.
pub fn fits(text: &str) -> bool {
    !text.contains(['\n', '\r', '\0'])
}

/// Escapes a path for a list, such as `RequiresMountsFor=` or `ReadWritePaths=`.
pub fn path(path: &Path) -> String {
    word(&path.to_string_lossy())
}

/// Like [`path`], for a path that need not exist. The server reports a missing directory more clearly than systemd
/// does.
pub(crate) fn optional_path(path: &Path) -> String {
    word(&format!("-{}", path.to_string_lossy()))
}

/// Returns the value of `ExecStart=`. `program` must be absolute.
pub fn command(program: &Path, arguments: &[String]) -> String {
    let name = program.to_string_lossy();
    let is_refused = name.contains(|letter: char| letter.is_control() || "'\"\\".contains(letter));
    let start = if is_refused {
        format!("{SHELL} {}", argument(&name))
    } else {
        word(&name)
    };
    let mut words = vec![start];
    words.extend(arguments.iter().map(|text| argument(text)));
    words.join(" ")
}

fn argument(text: &str) -> String {
    word(&text.replace('$', "$$"))
}

/// Escapes a path for `WorkingDirectory=`, which takes the trimmed rest of the line. A slash is appended after trailing
/// whitespace, which would be trimmed, and after a trailing backslash, which would continue the line.
pub fn folder(path: &Path) -> String {
    let escaped = path.to_string_lossy().replace('%', "%%");
    if escaped.ends_with(|last: char| last == '\\' || last.is_whitespace()) {
        format!("{escaped}/")
    } else {
        escaped
    }
}

/// Escapes one word of a list or a command line, and quotes it if necessary.
fn word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-+,:@=%$".contains(&byte);
    let escaped = text.replace('%', "%%");
    if !text.is_empty() && text.bytes().all(is_plain) {
        return escaped;
    }
    format!("\"{}\"", escaped.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_has_its_own_rules() {
        let awkward = Path::new("/it's 50%/$HOME\\\"");
        assert_eq!(path(awkward), r#""/it's 50%%/$HOME\\\"""#);
        assert_eq!(argument("/it's 50%/$HOME\\"), r#""/it's 50%%/$$HOME\\""#);
        assert_eq!(folder(awkward), "/it's 50%%/$HOME\\\"");
        assert_eq!(folder(Path::new("/a ")), "/a /");
        assert_eq!(folder(Path::new("/a\\")), "/a\\/");
        assert_eq!(path(Path::new("/srv/zk-1")), "/srv/zk-1".to_owned());
        assert_eq!(argument(""), "\"\"".to_owned());
        assert!(!fits("/a\nExecStartPre=/bin/true"));
        assert!(fits("/a b"));
    }

    /// In the program's path, systemd does not expand variables and does not allow quotes.
    #[test]
    fn a_program_is_started_whatever_it_is_called() {
        let arguments = ["-Da=$b".to_owned()];
        assert_eq!(command(Path::new("/a $b/c"), &arguments), r#""/a $b/c" -Da=$$b"#);
        assert_eq!(
            command(Path::new("/it's $b"), &arguments),
            format!(r#"{SHELL} "/it's $$b" -Da=$$b"#)
        );
    }
}
