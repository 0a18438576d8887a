//! Formats znode data, stats and ACLs as zkCli does. Long output is truncated on a terminal.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use output::dates::java_date;
use proto::record::{Acl, Stat};
use serde_json::{Value, json};
use tree::acl::{letters, perms};

/// Maximum number of bytes of a value that are shown on a terminal.
const SCREEN_BYTES: usize = 8 << 10;
/// Maximum number of names in a list, or of characters in a `grep` line, that are shown on a terminal.
pub const SCREEN_NAMES: usize = 1_000;
/// Bytes per line of a hex dump.
const DUMP_WIDTH: usize = 16;

/// Encodes `data` as base64.
pub fn base64(data: &[u8]) -> String {
    STANDARD.encode(data)
}

/// Decodes base64. Returns `None` if `text` is invalid.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Formats a value for a terminal: text unchanged, and binary data as a hex dump. Long values are truncated.
pub fn format_for_terminal(data: &[u8]) -> String {
    let begin = &data[..data.len().min(SCREEN_BYTES)];
    // Truncation may have split a UTF-8 character.
    let text = std::str::from_utf8(begin).or_else(|error| match error.error_len() {
        None if begin.len() < data.len() => Ok(std::str::from_utf8(&begin[..error.valid_up_to()]).unwrap_or_default()),
        _ => Err(error),
    });
    let is_plain = |text: &&str| {
        !text
            .chars()
            .any(|one| one.is_control() && !matches!(one, '\n' | '\t' | '\r'))
    };
    let mut formatted = text
        .ok()
        .filter(is_plain)
        .map_or_else(|| hex_dump(begin), str::to_owned);
    if begin.len() < data.len() {
        write!(
            formatted,
            "\n… {} bytes in total; pipe the output to a pager or a file to see the rest",
            data.len()
        )
        .expect("writing to a String cannot fail");
    }
    formatted
}

/// Formats `data` as a hex dump with an ASCII column.
pub fn hex_dump(data: &[u8]) -> String {
    let rule = "+--------+-------------------------------------------------+----------------+";
    let mut out = "         +-------------------------------------------------+\n         |".to_owned();
    for column in 0..DUMP_WIDTH {
        write!(out, "  {column:x}").expect("writing to a String cannot fail");
    }
    write!(out, " |\n{rule}").expect("writing to a String cannot fail");
    for (line, bytes) in data.chunks(DUMP_WIDTH).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let letter = |byte: &u8| {
            if (0x20..0x7f).contains(byte) {
                *byte as char
            } else {
                '.'
            }
        };
        let letters: String = bytes.iter().map(letter).collect();
        write!(out, "\n|{:08x}|{hex:<48} |{letters:<16}|", line * DUMP_WIDTH).expect("writing to a String cannot fail");
    }
    out + "\n" + rule
}

/// Formats a stat with one field per line.
pub fn stat_text(stat: &Stat) -> String {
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
pub fn parse_acl(text: &str) -> Result<Vec<Acl<'_>>, String> {
    let mut list = Vec::new();
    let mut start = 0;
    for end in text.match_indices(',').map(|(at, _)| at).chain([text.len()]) {
        let entry = &text[start..end];
        // Only the last part of a name such as `CN=alice,O=Example` is followed by permissions.
        let has_perms = || entry.rsplit(',').next().is_some_and(ends_with_perms);
        if end == text.len() || !entry.starts_with("x509:") || has_perms() {
            list.push(parse_acl_entry(entry)?);
            start = end + 1;
        }
    }
    Ok(list)
}

fn ends_with_perms(text: &str) -> bool {
    let is_perm = |letter| perms::LETTERS.iter().any(|(_, known)| *known == letter);
    text.rsplit_once(':')
        .is_some_and(|(_, letters)| letters.chars().all(is_perm))
}

/// Parses one `scheme:id:perms`, whose id may contain colons and commas.
pub(super) fn parse_acl_entry(text: &str) -> Result<Acl<'_>, String> {
    let parts = text
        .split_once(':')
        .and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let (scheme, (id, rights)) = parts.ok_or_else(|| format!("{text} does not have the form scheme:id:perm"))?;
    let mut perms = 0;
    for letter in rights.chars() {
        let known = perms::LETTERS.iter().find(|(_, one)| *one == letter);
        perms |= known
            .ok_or_else(|| format!("Unknown perm type: {letter}; expected c, d, r, w or a"))?
            .0;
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
        assert!(parse_acl("world:anyone").is_err() && parse_acl("world:anyone:x").is_err());
    }

    #[test]
    fn terminal_output_is_text_or_a_hex_dump_and_is_truncated() {
        assert_eq!(format_for_terminal(b"one\ntwo"), "one\ntwo");
        assert!(format_for_terminal(b"\x1b[2J").contains("|00000000| 1b 5b 32 4a"));
        let long = format_for_terminal("é".repeat(100_000).as_bytes());
        assert!(
            long.len() < 2 * SCREEN_BYTES && long.contains("200000 bytes in total"),
            "{}",
            long.len()
        );
    }
}
