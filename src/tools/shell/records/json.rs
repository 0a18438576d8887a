//! Converts records to and from the lines of an exported file, each of which is a JSON object.
//!
//! `export` marks its first and its last line, so that a file which lacks its end can be recognized. The marks are keys
//! of those lines, so that every line still describes one znode.

use std::{fmt, iter};

use client::internal::owned_acl;
use proto::record::Acl;
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::{Map, Value, json};
use tree::owner::TTL_MAX_MS;
use tree::path::BrokenRule;

use super::{CopiedZnode, ZnodeKind, ZnodeRecord};
use crate::reading::METADATA_LEN_MAX;
use crate::session::data_json;
use crate::show::{AclError, acl_text, from_base64, parse_acl, parse_acl_entry};

/// The keys of a line in an exported file.
const KEYS: [&str; 9] = [
    "path",
    "data",
    "base64",
    "acl",
    "kind",
    "ttl_ms",
    "next_sequence",
    "first",
    "last",
];

/// Why a line of an exported file is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The line is not a JSON object, or has an unknown or repeated key. Holds the parser's message.
    #[error("{0}")]
    Syntax(String),
    /// The line is too long without its data.
    #[error("apart from its data, the line is longer than the limit of {} MiB", METADATA_LEN_MAX >> 20)]
    TooLong,
    /// The path is missing, or is not a string.
    #[error("\"path\" must be present, as a string")]
    MissingPath,
    /// The path is not relative to the top node.
    #[error("\"path\" must be \"\" for the top node or like \"/a/b\", found {0:?}")]
    Path(String),
    /// The path has a character that no znode's path may have.
    #[error("\"path\" is invalid: {0}")]
    PathCharacter(BrokenRule),
    /// The data is neither text nor null.
    #[error("\"data\" must be a string or null")]
    Data,
    /// The binary data cannot be decoded.
    #[error("\"base64\" is not valid base64")]
    Base64,
    /// The ACL is not a list of strings, or is empty.
    #[error("\"acl\" must be a list of one or more strings like \"world:anyone:r\"")]
    AclList,
    /// An entry of the ACL is invalid.
    #[error("\"acl\": {0}")]
    AclEntry(#[from] AclError),
    /// The kind is unknown.
    #[error("\"kind\" must be \"container\", found {0}")]
    Kind(Value),
    /// The TTL is out of range.
    #[error("\"ttl_ms\" must be a number from 1 to {TTL_MAX_MS}, found {0}")]
    Ttl(Value),
    /// The sequence counter is out of range.
    #[error("\"next_sequence\" must be a number from 0 to {max}, found {0}", max = u32::MAX)]
    NextSequence(Value),
    /// The value of this mark is not a boolean.
    #[error("{0:?} must be true or false")]
    Mark(&'static str),
    /// The line has both of these keys, which exclude each other.
    #[error("{0:?} and {1:?} cannot be combined")]
    Conflict(&'static str, &'static str),
}

/// The keys and values of one line.
type Fields = Map<String, Value>;

/// One line of an exported file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ExportedLine {
    pub znode: CopiedZnode,
    /// Whether an export begins with this line. The file is then complete only with that export's last line.
    pub is_first: bool,
    /// Whether an export ends with this line.
    pub is_last: bool,
}

impl ExportedLine {
    /// Returns the line as a JSON object.
    pub(crate) fn to_json(&self) -> Value {
        let mut json = self.znode.record.to_json();
        if let Some(next) = self.znode.next_sequence {
            json["next_sequence"] = json!(next);
        }
        if self.is_first {
            json["first"] = json!(true);
        }
        if self.is_last {
            json["last"] = json!(true);
        }
        json
    }

    /// Parses a line.
    ///
    /// # Errors
    /// A key is unknown, repeated or has an invalid value. Ignoring it could leave a znode without its ACL or its data.
    pub(crate) fn from_json(line: &str) -> Result<ExportedLine, RecordError> {
        // A parsed token needs many times the memory of its text, so the limit is checked first.
        if line.len() > METADATA_LEN_MAX && len_without_data(line) > METADATA_LEN_MAX {
            return Err(RecordError::TooLong);
        }

        let fields = parse_fields(line).map_err(syntax_error)?;
        let next_sequence = next_sequence_from(&fields)?;
        let record = ZnodeRecord {
            path: path_from(&fields)?,
            data: data_from(&fields)?,
            acl: acl_from(&fields)?,
            kind: kind_from(&fields)?,
        };
        let znode = CopiedZnode {
            record,
            next_sequence,
            children: 0,
        };
        Ok(ExportedLine {
            znode,
            is_first: mark_from(&fields, "first")?,
            is_last: mark_from(&fields, "last")?,
        })
    }
}

impl ZnodeRecord {
    /// Returns the record as a line of an exported file.
    pub fn to_json(&self) -> Value {
        let (key, data) = data_json(self.data.as_deref());
        let acl: Vec<String> = self.acl.iter().map(acl_text).collect();
        let mut json = json!({ "path": self.path, key: data, "acl": acl });
        match self.kind {
            None | Some(ZnodeKind::Persistent) => {}
            Some(ZnodeKind::Container) => json["kind"] = json!("container"),
            Some(ZnodeKind::Ttl(ttl_ms)) => json["ttl_ms"] = json!(ttl_ms),
        }
        json
    }
}

/// Returns the length of a line without the string after the key `data` or `base64`.
fn len_without_data(line: &str) -> usize {
    let mut len = line.len();
    let mut previous = "";
    for string in strings(line) {
        if matches!(previous, "data" | "base64") {
            len -= string.len();
        }
        previous = string;
    }
    len
}

/// Returns the text between the quotes of each JSON string in `rest`. The last one may lack its closing quote.
fn strings(mut rest: &str) -> impl Iterator<Item = &str> {
    iter::from_fn(move || {
        let (_, inside) = rest.split_once('"')?;
        let mut is_escaped = false;
        let is_closing_quote = |byte| {
            let is_closing = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_closing
        };
        let len = inside.bytes().position(is_closing_quote).unwrap_or(inside.len());
        rest = inside.get(len + 1..).unwrap_or_default();
        Some(&inside[..len])
    })
}

fn parse_fields(line: &str) -> serde_json::Result<Fields> {
    let mut parser = serde_json::Deserializer::from_str(line);
    let fields = parser.deserialize_map(KnownKeys)?;
    parser.end()?;
    Ok(fields)
}

/// Removes the parser's line number, which is always 1. The caller adds the number of the line in its file.
fn syntax_error(error: serde_json::Error) -> RecordError {
    RecordError::Syntax(error.to_string().replace(" at line 1 column ", " at column "))
}

fn next_sequence_from(fields: &Fields) -> Result<Option<u32>, RecordError> {
    let Some(value) = fields.get("next_sequence") else {
        return Ok(None);
    };
    match value.as_u64().map(u32::try_from) {
        Some(Ok(next)) => Ok(Some(next)),
        _ => Err(RecordError::NextSequence(value.clone())),
    }
}

fn mark_from(fields: &Fields, key: &'static str) -> Result<bool, RecordError> {
    match fields.get(key) {
        None => Ok(false),
        Some(value) => value.as_bool().ok_or(RecordError::Mark(key)),
    }
}

fn path_from(fields: &Fields) -> Result<String, RecordError> {
    let Some(Value::String(path)) = fields.get("path") else {
        return Err(RecordError::MissingPath);
    };
    if let Some(rule @ BrokenRule::Character(_)) = tree::path::broken_rule(path) {
        return Err(RecordError::PathCharacter(rule));
    }
    let is_below_top = path != "/" && tree::path::validate(path).is_ok();
    if !path.is_empty() && !is_below_top {
        return Err(RecordError::Path(path.clone()));
    }
    Ok(path.clone())
}

fn data_from(fields: &Fields) -> Result<Option<Vec<u8>>, RecordError> {
    match (fields.get("data"), fields.get("base64")) {
        (Some(Value::String(text)), None) => Ok(Some(text.clone().into_bytes())),
        (None | Some(Value::Null), None) => Ok(None),
        (None, Some(encoded)) => {
            let data = encoded.as_str().and_then(from_base64).ok_or(RecordError::Base64)?;
            Ok(Some(data))
        }
        (Some(_), None) => Err(RecordError::Data),
        (Some(_), Some(_)) => Err(RecordError::Conflict("data", "base64")),
    }
}

fn acl_from(fields: &Fields) -> Result<Vec<Acl<'static>>, RecordError> {
    let list = match fields.get("acl") {
        None => return Ok(vec![Acl::open()]),
        Some(Value::Array(list)) if !list.is_empty() => list,
        Some(_) => return Err(RecordError::AclList),
    };

    let mut acl = Vec::new();
    for item in list {
        let text = item.as_str().ok_or(RecordError::AclList)?;
        let entry = parse_acl_entry(text)?;
        let entries = if is_list(&entry) { parse_acl(text)? } else { vec![entry] };
        acl.extend(entries.into_iter().map(owned_acl));
    }
    Ok(acl)
}

/// Returns whether the id of `entry` is impossible in its scheme, so that its text must be a comma-separated list as in
/// `setAcl`. Any other text is one entry, because an id such as `bob:r,world:anyone` can look like a list.
fn is_list(entry: &Acl<'_>) -> bool {
    let id = entry.id.id.as_deref().unwrap_or_default();
    match entry.id.scheme.as_deref() {
        Some("world" | "ip" | "auth") => id.contains(','),
        Some("digest") => id.contains(',') && id.trim_end_matches(':').matches(':').count() > 1,
        _ => false,
    }
}

fn kind_from(fields: &Fields) -> Result<Option<ZnodeKind>, RecordError> {
    match (fields.get("kind"), fields.get("ttl_ms")) {
        (None, None) => Ok(None),
        (Some(kind), None) if kind == "container" => Ok(Some(ZnodeKind::Container)),
        (Some(kind), None) => Err(RecordError::Kind(kind.clone())),
        (None, Some(ttl)) => match ttl.as_i64() {
            Some(ttl_ms @ 1..=TTL_MAX_MS) => Ok(Some(ZnodeKind::Ttl(ttl_ms))),
            _ => Err(RecordError::Ttl(ttl.clone())),
        },
        (Some(_), Some(_)) => Err(RecordError::Conflict("kind", "ttl_ms")),
    }
}

/// Reads a JSON object whose keys are all in [`KEYS`], each at most once.
struct KnownKeys;

impl<'de> Visitor<'de> for KnownKeys {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            if !KEYS.contains(&key.as_str()) {
                let message = format!("unknown key {key:?} (allowed: {})", KEYS.join(", "));
                return Err(serde::de::Error::custom(message));
            }
            if fields.contains_key(&key) {
                return Err(serde::de::Error::custom(format!("duplicate key {key:?}")));
            }
            fields.insert(key, map.next_value()?);
        }
        Ok(fields)
    }
}

/// Fuzzing entry point: parses `bytes` as a line of an exported file.
///
/// # Panics
/// If a parsed record changes when it is written and parsed again, which is a bug.
pub fn fuzz_exported(bytes: &[u8]) {
    if let Ok(line) = std::str::from_utf8(bytes)
        && let Ok(parsed) = ExportedLine::from_json(line)
    {
        assert_eq!(ExportedLine::from_json(&parsed.to_json().to_string()), Ok(parsed));
    }
}

#[cfg(test)]
mod tests {
    use tree::acl::perms;

    use super::*;

    fn record_of(line: &str) -> Result<ZnodeRecord, RecordError> {
        ExportedLine::from_json(line).map(|line| line.znode.record)
    }

    #[test]
    fn records_round_trip_through_json() {
        let plain = ZnodeRecord {
            path: "/a".to_owned(),
            data: Some(b"text".to_vec()),
            acl: vec![
                Acl::open(),
                Acl::new(perms::READ, "digest", "bob:hash="),
                Acl::new(perms::READ | perms::WRITE, "x509", "CN=a,O=b"),
                Acl::new(perms::ALL, "sasl", "bob:r,world:anyone"),
                Acl::new(perms::ALL, "digest", "bob:r,auth:"),
            ],
            kind: None,
        };
        let records = [
            plain.clone(),
            ZnodeRecord {
                data: None,
                kind: Some(ZnodeKind::Container),
                ..plain.clone()
            },
            ZnodeRecord {
                data: Some(vec![0, 255]),
                kind: Some(ZnodeKind::Ttl(7)),
                path: String::new(),
                ..plain
            },
        ];
        for record in records {
            assert_eq!(record_of(&record.to_json().to_string()), Ok(record));
        }
    }

    #[test]
    fn incomplete_or_invalid_lines_are_rejected() {
        for line in [
            "",
            "{}",
            r#"{"path":"a"}"#,
            r#"{"path":"/a","data":7}"#,
            r#"{"path":"/a","acl":["x"]}"#,
            r#"{"path":"/"}"#,
        ] {
            assert!(record_of(line).is_err(), "{line}");
        }
    }

    #[test]
    fn only_the_data_is_exempt_from_the_limit() {
        let long = r#"\"\\"#.repeat(METADATA_LEN_MAX);
        let parse = |key: &str| record_of(&format!(r#"{{"path":"/data","{key}":"{long}"}}"#));
        assert_eq!(parse("data").unwrap().data.unwrap().len(), 2 * METADATA_LEN_MAX);
        assert_eq!(parse("kind"), Err(RecordError::TooLong));
    }

    #[test]
    fn only_the_path_is_required() {
        assert!(record_of(r#"{"path":"/a"}"#).is_ok());
    }
}
