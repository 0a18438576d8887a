//! Formats znode data, stats and ACLs as zkCli does. Long output is truncated in the interactive shell.

use std::borrow::Cow;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::record::{Acl, Stat};
use serde_json::{Value, json};
use time_format::dates::java_date;
use tree::acl::{letters, perms};

/// Maximum number of bytes of a value that the interactive shell shows.
pub(super) const SCREEN_BYTES: usize = 8 << 10;
/// Maximum number of names in a list, or of characters in a `grep` line, that the interactive shell shows.
pub(crate) const SCREEN_NAMES: usize = 1_000;
/// Bytes per line of a hex dump.
const DUMP_WIDTH: usize = 16;

/// Why the text of an ACL is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// This entry does not have three parts.
    #[error("{0} does not have the form scheme:id:perm")]
    Malformed(String),
    /// This letter names no permission.
    #[error("Unknown perm type: {0}; expected c, d, r, w or a")]
    UnknownPermission(char),
}

/// Encodes `data` as base64.
pub fn base64(data: &[u8]) -> String {
    STANDARD.encode(data)
}

/// Decodes base64. Returns `None` if `text` is invalid.
pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Escapes the control characters of a name, as in `\x0a`, so that it cannot start a row of its own. A valid path has
/// none, but the id in an ACL can, and so can a path on another kind of server.
pub fn one_line(name: &str) -> Cow<'_, str> {
    if !name.contains(char::is_control) {
        return Cow::Borrowed(name);
    }
    let mut escaped = String::with_capacity(name.len());
    for character in name.chars() {
        if character.is_control() {
            escaped += &format!("\\x{:02x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Formats the first `len_max` bytes of a value for a terminal: text unchanged, and binary data as a hex dump.
pub(crate) fn format_for_terminal(data: &[u8], len_max: usize) -> String {
    let is_truncated = data.len() > len_max;
    let visible = &data[..data.len().min(len_max)];
    let text = match str::from_utf8(visible) {
        Ok(text) => Some(text),
        // Truncation has split a UTF-8 character.
        Err(error) if is_truncated && error.error_len().is_none() => {
            str::from_utf8(&visible[..error.valid_up_to()]).ok()
        }
        Err(_) => None,
    };

    let mut formatted = match text {
        Some(text) if !text.contains(is_unprintable) => text.to_owned(),
        _ => hex_dump(visible),
    };
    if is_truncated {
        let len = data.len();
        formatted += &format!("\n… {len} bytes in total; run the command outside the shell to see the rest");
    }
    formatted
}

fn is_unprintable(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\t' | '\r')
}

/// Formats `data` as a hex dump with an ASCII column.
pub(crate) fn hex_dump(data: &[u8]) -> String {
    let rule = "+--------+-------------------------------------------------+----------------+";
    let mut out = "         +-------------------------------------------------+\n         |".to_owned();
    for column in 0..DUMP_WIDTH {
        write!(out, "  {column:x}").expect("writing to a String cannot fail");
    }
    write!(out, " |\n{rule}").expect("writing to a String cannot fail");
    for (line, bytes) in data.chunks(DUMP_WIDTH).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let letters: String = bytes.iter().copied().map(ascii_or_dot).collect();
        write!(out, "\n|{:08x}|{hex:<48} |{letters:<16}|", line * DUMP_WIDTH).expect("writing to a String cannot fail");
    }
    out + "\n" + rule
}

fn ascii_or_dot(byte: u8) -> char {
    if matches!(byte, b' '..=b'~') {
        char::from(byte)
    } else {
        '.'
    }
}

/// Formats a stat with one field per line.
pub(crate) fn stat_text(stat: &Stat) -> String {
    format!(
        "cZxid = {:#x}\nctime = {}\nmZxid = {:#x}\nmtime = {}\npZxid = {:#x}\ncversion = {}\ndataVersion = {}\n\
         aclVersion = {}\nephemeralOwner = {:#x}\ndataLength = {}\nnumChildren = {}",
        stat.czxid,
        java_date(stat.ctime),
        stat.mzxid,
        java_date(stat.mtime),
        stat.pzxid,
        stat.cversion,
        stat.version,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children
    )
}

/// Formats a stat as JSON.
pub fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": stat.czxid, "ctime": stat.ctime, "mzxid": stat.mzxid, "mtime": stat.mtime, "pzxid": stat.pzxid,
        "cversion": stat.cversion, "dataVersion": stat.version, "aclVersion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner, "dataLength": stat.data_length, "numChildren": stat.num_children,
        "czxid_str": stat.czxid.to_string(), "mzxid_str": stat.mzxid.to_string(), "pzxid_str": stat.pzxid.to_string(),
    })
}

/// Formats an ACL entry as `scheme:id:perms`.
pub fn acl_text(acl: &Acl<'_>) -> String {
    let id = &acl.id;
    format!(
        "{}:{}:{}",
        id.scheme.as_deref().unwrap_or_default(),
        id.id.as_deref().unwrap_or_default(),
        letters(acl.perms)
    )
}

/// Parses a comma-separated list of `scheme:id:perms`. An id may contain colons, and an `x509` id also commas.
///
/// # Errors
/// An entry is malformed, or has an unknown permission.
pub fn parse_acl(text: &str) -> Result<Vec<Acl<'_>>, AclError> {
    let mut list = Vec::new();
    let mut start = 0;
    let commas = text.match_indices(',').map(|(index, _)| index);
    for end in commas.chain([text.len()]) {
        let entry = &text[start..end];
        // Only the last part of a name such as `CN=alice,O=Example` is followed by permissions.
        let has_perms = || entry.rsplit(',').next().is_some_and(ends_with_perms);
        let continues_after_comma = end < text.len() && entry.starts_with("x509:") && !has_perms();
        if !continues_after_comma {
            list.push(parse_acl_entry(entry)?);
            start = end + 1;
        }
    }
    Ok(list)
}

fn ends_with_perms(text: &str) -> bool {
    let Some((_, letters)) = text.rsplit_once(':') else {
        return false;
    };
    letters.chars().all(|letter| permission(letter).is_some())
}

/// Returns the permission bit that a letter stands for.
fn permission(letter: char) -> Option<i32> {
    let (bit, _) = perms::LETTERS.iter().find(|(_, known)| *known == letter)?;
    Some(*bit)
}

/// Parses one `scheme:id:perms`, whose id may contain colons and commas.
pub(super) fn parse_acl_entry(text: &str) -> Result<Acl<'_>, AclError> {
    let malformed = || AclError::Malformed(text.to_owned());
    let (scheme, rest) = text.split_once(':').ok_or_else(malformed)?;
    let (id, letters) = rest.rsplit_once(':').ok_or_else(malformed)?;

    let mut perms = 0;
    for letter in letters.chars() {
        perms |= permission(letter).ok_or(AclError::UnknownPermission(letter))?;
    }
    Ok(Acl::new(perms, scheme, id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_round_trip_through_text() {
        for text in ["world:anyone:cdrwa", "digest:bob:hash=:r", "ip:::1/128:rw", "auth::"] {
            let list = parse_acl(text).unwrap();
            assert_eq!(list.iter().map(acl_text).collect::<Vec<_>>(), [text]);
        }
    }

    #[test]
    fn an_acl_needs_three_parts_and_known_permissions() {
        assert!(parse_acl("world:anyone").is_err());
        assert!(parse_acl("world:anyone:x").is_err());
    }

    #[test]
    fn terminal_output_is_text_or_a_hex_dump_and_is_truncated() {
        assert_eq!(format_for_terminal(b"one\ntwo", SCREEN_BYTES), "one\ntwo");
        assert!(format_for_terminal(b"\x1b[2J", SCREEN_BYTES).contains("|00000000| 1b 5b 32 4a"));
        let long = format_for_terminal("é".repeat(100_000).as_bytes(), SCREEN_BYTES);
        assert!(long.len() < 2 * SCREEN_BYTES, "{}", long.len());
        assert!(long.contains("200000 bytes in total"));
    }
}
