//! Finds `default_realm` in a Kerberos configuration (`krb5.conf`).
//!
//! The first value wins, also across `include` and `includedir`, as in MIT Kerberos and current Java. The realm is not
//! looked up in DNS.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The maximum number of files in a configuration. It also ends a cycle of includes.
const FILES_MAX: usize = 100;

/// A file of the configuration cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}: {problem}")]
pub struct RealmError {
    path: PathBuf,
    problem: io::Error,
}

/// A line that matters for the default realm.
#[derive(Debug, PartialEq, Eq)]
enum Directive<'t> {
    Realm(&'t str),
    Include(&'t str),
    IncludeDir(&'t str),
}

/// Returns the first default realm that these files set. Files that do not exist are skipped.
///
/// # Errors
/// If a file cannot be read, or there are too many includes.
pub fn default_realm<'p>(files: impl IntoIterator<Item = &'p Path>) -> Result<Option<String>, RealmError> {
    let mut files_left = FILES_MAX;
    for path in files {
        if let Some(realm) = search(path, &mut files_left)? {
            return Ok(Some(realm));
        }
    }
    Ok(None)
}

/// Returns the first default realm in a file and in those that it includes.
fn search(path: &Path, files_left: &mut usize) -> Result<Option<String>, RealmError> {
    let failed = |problem| RealmError {
        path: path.to_owned(),
        problem,
    };
    *files_left = files_left
        .checked_sub(1)
        .ok_or_else(|| failed(io::Error::other("too many includes")))?;
    let text = match user_file::read_lossy_text(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(failed)?,
    };

    for directive in directives(&text) {
        let included = match directive {
            Directive::Realm(realm) => return Ok(Some(realm.to_owned())),
            Directive::Include(file) => vec![PathBuf::from(file)],
            Directive::IncludeDir(dir) => files_in(Path::new(dir)),
        };
        for file in included {
            if let Some(realm) = search(&file, files_left)? {
                return Ok(Some(realm));
            }
        }
    }
    Ok(None)
}

/// Lists the files that `includedir` reads, in order. Backup files of editors and package managers are left out.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let is_included = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        let is_conf = name.ends_with(".conf") && !name.starts_with('.');
        path.is_file() && (is_plain || is_conf)
    };
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    let mut files: Vec<PathBuf> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(is_included)
        .collect();
    files.sort_unstable();
    files
}

/// Returns the includes and the default realms of one file, in order.
fn directives(text: &str) -> Vec<Directive<'_>> {
    let mut found = Vec::new();
    let mut in_libdefaults = false;
    // The number of open `{ ... }` subsections. A `default_realm` inside one is not the default realm.
    let mut depth = 0usize;
    for line in text.split(['\n', '\r']).map(str::trim) {
        if line.starts_with(['#', ';']) {
            continue;
        }
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        let key = key.trim();
        let value = value.trim();

        if let Some(file) = line.strip_prefix("include ") {
            found.push(Directive::Include(file.trim()));
        } else if let Some(dir) = line.strip_prefix("includedir ") {
            found.push(Directive::IncludeDir(dir.trim()));
        } else if let Some((section, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            in_libdefaults = section.trim().eq_ignore_ascii_case("libdefaults");
            depth = 0;
        } else if line.starts_with('{') || value.starts_with('{') {
            let closes_on_same_line = line.ends_with('}');
            if !closes_on_same_line {
                depth += 1;
            }
        } else if line.starts_with('}') {
            depth = depth.saturating_sub(1);
        } else if in_libdefaults && depth == 0 && key == "default_realm" && !value.is_empty() {
            found.push(Directive::Realm(value.trim_matches(['"', '\''])));
        }
    }
    found
}

/// Parses arbitrary bytes, without following includes.
pub fn fuzz_krb5_conf(bytes: &[u8]) {
    assert!(directives(&String::from_utf8_lossy(bytes)).len() <= bytes.len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_top_level_of_libdefaults_sets_the_realm() {
        let text = "[realms]\r\ndefault_realm = A\n[libdefaults]\n# default_realm = B\napp = {\ndefault_realm = C\n}\n\
                    \tdefault_realm=\"D\"\r\n";
        assert_eq!(directives(text), [Directive::Realm("D")]);
    }

    #[test]
    fn includes_are_followed_in_order_and_a_cycle_ends() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let realm = |name: &str| default_realm([Path::new("/nowhere"), &dir.path().join(name)]);
        let main = format!(
            "includedir {}\n[libdefaults]\ndefault_realm = MAIN",
            dir.path().display()
        );

        write("main.cfg", &main);
        write("a.conf.old", "[libdefaults]\ndefault_realm = OLD");
        assert_eq!(realm("main.cfg").unwrap().as_deref(), Some("MAIN"));

        write("b.conf", "[libdefaults]\ndefault_realm = INCLUDED");
        assert_eq!(realm("main.cfg").unwrap().as_deref(), Some("INCLUDED"));

        write("cycle.cfg", &format!("include {}/cycle.cfg", dir.path().display()));
        let error = realm("cycle.cfg").unwrap_err();
        assert!(error.to_string().contains("too many includes"));
    }
}
