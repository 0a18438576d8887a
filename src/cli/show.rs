//! How data, statistics and access lists look: as zkCli writes them, and on a screen no more than a person reads.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use output::dates::java_date;
use proto::record::{Acl, Stat};
use serde_json::{Value, json};
use tree::acl::{letters, perms};

/// Of a value, what is shown on a screen.
const SCREEN_BYTES: usize = 8 << 10;
/// Of a list.
pub const SCREEN_NAMES: usize = 1_000;
/// Bytes in a line of a dump.
const DUMP_WIDTH: usize = 16;

/// As base64.
pub fn base64(data: &[u8]) -> String {
    STANDARD.encode(data)
}

/// From base64; `None` if it is none.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// For a screen: text as it is, anything else as a dump, and of long values the beginning.
pub fn on_screen(data: &[u8]) -> String {
    let begin = &data[..data.len().min(SCREEN_BYTES)];
    // A character may be cut in two.
    let text = std::str::from_utf8(begin).or_else(|error| match error.error_len() {
        None if begin.len() < data.len() => Ok(std::str::from_utf8(&begin[..error.valid_up_to()]).unwrap_or_default()),
        _ => Err(error),
    });
    let is_plain = |text: &&str| !text.chars().any(|one| one.is_control() && !matches!(one, '\n' | '\t' | '\r'));
    let mut shown = text.ok().filter(is_plain).map_or_else(|| dump(begin), str::to_owned);
    if begin.len() < data.len() {
        write!(shown, "\n… {} bytes in all; write it to a file, or through a pager, to see the rest", data.len())
            .expect("a String takes everything");
    }
    shown
}

/// In hexadecimal, with the letters beside it.
pub fn dump(data: &[u8]) -> String {
    let rule = "+--------+-------------------------------------------------+----------------+";
    let mut out = "         +-------------------------------------------------+\n         |".to_owned();
    (0..DUMP_WIDTH).for_each(|column| write!(out, "  {column:x}").expect("a String takes everything"));
    write!(out, " |\n{rule}").expect("a String takes everything");
    for (line, bytes) in data.chunks(DUMP_WIDTH).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let letter = |byte: &u8| if (0x20..0x7f).contains(byte) { *byte as char } else { '.' };
        let letters: String = bytes.iter().map(letter).collect();
        write!(out, "\n|{:08x}|{hex:<48} |{letters:<16}|", line * DUMP_WIDTH).expect("a String takes everything");
    }
    out + "\n" + rule
}

/// A node's statistics, one a line.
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

/// The same for programs.
pub fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": stat.czxid, "ctime": stat.ctime, "mzxid": stat.mzxid, "mtime": stat.mtime, "pzxid": stat.pzxid,
        "cversion": stat.cversion, "dataVersion": stat.version, "aclVersion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner, "dataLength": stat.data_length, "numChildren": stat.num_children,
    })
}

/// As `scheme:id:rights`.
pub fn acl_text(acl: &Acl<'_>) -> String {
    let id = &acl.id;
    format!(
        "{}:{}:{}",
        id.scheme.as_deref().unwrap_or_default(),
        id.id.as_deref().unwrap_or_default(),
        letters(acl.perms)
    )
}

/// From `scheme:id:rights,…`, where an id may have colons.
///
/// # Errors
/// What is wrong with it.
pub fn parse_acl(text: &str) -> Result<Vec<Acl<'_>>, String> {
    text.split(',').map(parse_acl_entry).collect()
}

/// Parses one `scheme:id:rights`, whose id may contain colons and commas.
pub(super) fn parse_acl_entry(text: &str) -> Result<Acl<'_>, String> {
    let parts = text.split_once(':').and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let (scheme, (id, rights)) = parts.ok_or_else(|| format!("{text} does not have the form scheme:id:perm"))?;
    let mut perms = 0;
    for letter in rights.chars() {
        let known = perms::LETTERS.iter().find(|(_, one)| *one == letter);
        perms |= known.ok_or_else(|| format!("Unknown perm type: {letter}; known are c, d, r, w and a"))?.0;
    }
    Ok(Acl::new(perms, scheme, id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_lists_are_read_as_they_are_written() {
        for text in ["world:anyone:cdrwa", "digest:bob:hash=:r", "ip:::1/128:rw", "auth::"] {
            let list = parse_acl(text).unwrap();
            assert_eq!(list.iter().map(acl_text).collect::<Vec<_>>(), [text]);
        }
        assert!(parse_acl("world:anyone").is_err() && parse_acl("world:anyone:x").is_err());
    }

    #[test]
    fn a_screen_gets_text_or_a_dump_and_never_too_much() {
        assert_eq!(on_screen(b"one\ntwo"), "one\ntwo");
        assert!(on_screen(b"\x1b[2J").contains("|00000000| 1b 5b 32 4a"));
        let long = on_screen("é".repeat(100_000).as_bytes());
        assert!(long.len() < 2 * SCREEN_BYTES && long.contains("200000 bytes in all"), "{}", long.len());
    }
}
