//! The form in which `cp`, `mv`, `export` and `import` transfer a znode: its relative path, data, ACL and kind.
//!
//! Invariant: a znode that already exists with the same data and ACL is left unchanged, so an interrupted command can
//! be repeated.

use std::fmt;

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CreateMode, decoded, parent};
use proto::record::{
    Acl, CreateRequest, CreateTtlRequest, GetAclRequest, GetAclResponse, MultiOp, Request, SetAclRequest,
};
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::{Map, Value, json};
use tree::acl::perms;
use tree::code::Code;
use tree::owner::{Owner, OwnerRules, TTL_MAX_MS};

use crate::failure::{ATTEMPTS_MAX, CliError};
use crate::sequence::next_sequence;
use crate::session::{ZnodeLocation, data_json};
use crate::show::{acl_text, from_base64, parse_acl, parse_acl_entry};
use crate::walk::{Visit, owned_acl};

/// The digest user of [staged ACL entries](crate::staged_acl).
pub(super) const STAGING_USER: &str = "ringkeeper-copy";
/// The keys of a line in an exported file.
const KEYS: [&str; 7] = ["path", "data", "base64", "acl", "kind", "ttl_ms", "next_sequence"];

/// The kind of a znode, which determines when the server deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZnodeKind {
    /// Never deleted automatically.
    Persistent,
    /// Deleted after its last child is deleted.
    Container,
    /// Deleted when it has no children and has not changed for this many ms.
    Ttl(i64),
}

/// A znode, independent of its location in a tree.
#[derive(Clone, Debug, PartialEq)]
pub struct ZnodeRecord {
    /// The path relative to the subtree's root, with a leading slash. Empty for the root itself.
    pub path: String,
    /// The data, or `None` if it is null.
    pub data: Option<Vec<u8>>,
    /// The znode's ACL.
    pub acl: Vec<Acl<'static>>,
    /// Whether the znode is persistent, a container or has a TTL.
    pub kind: ZnodeKind,
}

/// A record, and what a copy must know about the znode's children.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CopiedZnode {
    pub record: ZnodeRecord,
    /// The number of the next sequential child, if it must be preserved.
    pub next_sequence: Option<u32>,
    /// The number of children. An exported line does not contain it: `import` counts the other lines.
    pub children: usize,
}

/// Counts of what happened to the records that were written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCounts {
    /// Number of znodes that were created.
    pub created: u64,
    /// Number of existing znodes that differed and were overwritten.
    pub replaced: u64,
    /// Number of existing znodes that were already identical.
    pub same: u64,
}

impl CopiedZnode {
    /// See [`ZnodeRecord::from_visit`]. `from` is the root of the walk.
    pub fn from_visit(from: &ZnodeLocation, visit: Visit) -> Result<Option<CopiedZnode>, CliError> {
        let next_sequence = next_sequence(from, &visit);
        let children = visit.child_count();
        Ok(ZnodeRecord::from_visit(visit)?.map(|record| CopiedZnode {
            record,
            next_sequence,
            children,
        }))
    }

    /// Returns the znode as a line of an exported file.
    pub fn to_json(&self) -> Value {
        let mut json = self.record.to_json();
        if let Some(next) = self.next_sequence {
            json["next_sequence"] = json!(next);
        }
        json
    }

    /// See [`ZnodeRecord::from_json`].
    pub fn from_json(line: &str) -> Result<CopiedZnode, String> {
        let mut parser = serde_json::Deserializer::from_str(line);
        let fields = parser
            .deserialize_map(KnownKeys)
            .and_then(|fields| parser.end().map(|()| fields));
        let fields = fields.map_err(|error| error.to_string().replace(" at line 1 column ", " at column "))?;
        let number = |next: &Value| {
            let number = next.as_u64().and_then(|next| u32::try_from(next).ok());
            number.ok_or_else(|| {
                format!(
                    "\"next_sequence\" must be a number from 0 to {}, found {next}",
                    u32::MAX
                )
            })
        };
        let next_sequence = fields.get("next_sequence").map(number).transpose()?;
        Ok(CopiedZnode {
            record: ZnodeRecord::from_fields(&fields)?,
            next_sequence,
            children: 0,
        })
    }
}

impl ZnodeRecord {
    /// Converts a visited znode to a record. Returns `None` for an ephemeral znode, which belongs to its session.
    ///
    /// # Errors
    /// The server has masked part of the ACL.
    pub fn from_visit(mut visit: Visit) -> Result<Option<ZnodeRecord>, CliError> {
        let rules = OwnerRules {
            extended_types: true,
            emulate_353: false,
        };
        let kind = match rules.classify(visit.stat.ephemeral_owner) {
            Owner::None => ZnodeKind::Persistent,
            Owner::Container => ZnodeKind::Container,
            Owner::Ttl(ttl_ms) => ZnodeKind::Ttl(ttl_ms),
            Owner::Session(_) => return Ok(None),
        };
        visit.acl.retain(|entry| !is_staged(entry));
        if visit.acl.iter().any(is_hidden) {
            let path = if visit.path.is_empty() {
                "the top node"
            } else {
                &visit.path
            };
            return Err(format!("the ACL of {path} is hidden: authenticate as a user with admin permission").into());
        }
        Ok(Some(ZnodeRecord {
            path: visit.path,
            data: visit.data,
            acl: visit.acl,
            kind,
        }))
    }

    /// Returns whether the ACL gives these permissions to all clients.
    pub(super) fn grants_anyone(&self, perms: i32) -> bool {
        self.acl
            .iter()
            .any(|entry| entry.id == Acl::open().id && entry.perms & perms == perms)
    }

    /// Returns the record as a line of an exported file.
    pub fn to_json(&self) -> Value {
        let (key, data) = data_json(self.data.as_deref());
        let acl: Vec<String> = self.acl.iter().map(acl_text).collect();
        let mut json = json!({ "path": self.path, key: data, "acl": acl });
        let fields = json.as_object_mut().expect("the value is an object");
        match self.kind {
            ZnodeKind::Persistent => {}
            ZnodeKind::Container => drop(fields.insert("kind".to_owned(), json!("container"))),
            ZnodeKind::Ttl(ttl_ms) => drop(fields.insert("ttl_ms".to_owned(), json!(ttl_ms))),
        }
        json
    }

    /// Parses a line of an exported file.
    ///
    /// # Errors
    /// A key is unknown, repeated or has an invalid value. Ignoring it could leave a znode without its ACL or its data.
    pub fn from_json(line: &str) -> Result<ZnodeRecord, String> {
        CopiedZnode::from_json(line).map(|znode| znode.record)
    }

    fn from_fields(fields: &Map<String, Value>) -> Result<ZnodeRecord, String> {
        let path = fields
            .get("path")
            .and_then(Value::as_str)
            .ok_or("\"path\" must be present, as a string")?;
        if !path.is_empty() && tree::path::validate(path).is_err() || path == "/" {
            return Err(format!(
                "\"path\" must be \"\" for the top node or like \"/a/b\", found {path:?}"
            ));
        }
        let data = match (fields.get("data"), fields.get("base64")) {
            (Some(Value::String(text)), None) => Some(text.clone().into_bytes()),
            (None | Some(Value::Null), None) => None,
            (None, Some(text)) => Some(
                text.as_str()
                    .and_then(from_base64)
                    .ok_or("\"base64\" is not valid base64")?,
            ),
            (Some(_), None) => return Err("\"data\" must be a string or null".to_owned()),
            (Some(_), Some(_)) => return Err("\"data\" and \"base64\" cannot be combined".to_owned()),
        };
        let acl = fields.get("acl").map_or_else(|| Ok(vec![Acl::open()]), acl_from_json)?;
        let kind = match (fields.get("kind"), fields.get("ttl_ms")) {
            (None, None) => ZnodeKind::Persistent,
            (Some(kind), None) if kind == "container" => ZnodeKind::Container,
            (Some(kind), None) => return Err(format!("\"kind\" must be \"container\", found {kind}")),
            (None, Some(ttl)) => match ttl.as_i64() {
                Some(ttl_ms @ 1..=TTL_MAX_MS) => ZnodeKind::Ttl(ttl_ms),
                _ => {
                    return Err(format!(
                        "\"ttl_ms\" must be a number from 1 to {TTL_MAX_MS}, found {ttl}"
                    ));
                }
            },
            (Some(_), Some(_)) => return Err("\"kind\" and \"ttl_ms\" cannot be combined".to_owned()),
        };
        Ok(ZnodeRecord {
            path: path.to_owned(),
            data,
            acl,
            kind,
        })
    }

    fn create(&self, path: String) -> MultiOp<'_> {
        let path = Some(path.into());
        let data = self.data.as_deref();
        let acl = Some(self.acl.clone());
        match self.kind {
            ZnodeKind::Persistent => MultiOp::Create(CreateRequest {
                path,
                data,
                acl,
                flags: CreateMode::Persistent as i32,
            }),
            ZnodeKind::Container => MultiOp::CreateContainer(CreateRequest {
                path,
                data,
                acl,
                flags: CreateMode::Container as i32,
            }),
            ZnodeKind::Ttl(ttl_ms) => MultiOp::CreateTtl(CreateTtlRequest {
                path,
                data,
                acl,
                flags: 5,
                ttl_ms,
            }),
        }
    }

    /// Returns the operation that creates this znode below `root` in a multi.
    pub fn op(&self, root: &str) -> MultiOp<'_> {
        self.create(format!("{root}{}", self.path))
    }
}

/// Reads a JSON object whose keys are all in [`KEYS`], each at most once.
struct KnownKeys;

impl<'de> Visitor<'de> for KnownKeys {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            if !KEYS.contains(&key.as_str()) {
                return Err(serde::de::Error::custom(format!(
                    "unknown key {key:?} (allowed: {})",
                    KEYS.join(", ")
                )));
            }
            if fields.contains_key(&key) {
                return Err(serde::de::Error::custom(format!("duplicate key {key:?}")));
            }
            fields.insert(key, map.next_value()?);
        }
        Ok(fields)
    }
}

fn acl_from_json(list: &Value) -> Result<Vec<Acl<'static>>, String> {
    let invalid = || "\"acl\" must be a list of one or more strings like \"world:anyone:r\"".to_owned();
    let mut acl = Vec::new();
    for entry in list.as_array().filter(|list| !list.is_empty()).ok_or_else(invalid)? {
        let text = entry.as_str().ok_or_else(invalid)?;
        // A comma separates entries, or is part of an id such as `CN=alice,O=Example`.
        let entries = parse_acl(text).or_else(|_| parse_acl_entry(text).map(|entry| vec![entry]));
        acl.extend(
            entries
                .map_err(|problem| format!("\"acl\": {problem}"))?
                .into_iter()
                .map(owned_acl),
        );
    }
    Ok(acl)
}

/// Returns whether a copy has added this entry, which is not part of the znode's final ACL.
pub(super) fn is_staged(entry: &Acl<'_>) -> bool {
    digest_id(entry).is_some_and(|(user, _)| user == STAGING_USER)
}

/// Servers reveal password hashes only to clients that may change the ACL.
pub(super) fn is_hidden(entry: &Acl<'_>) -> bool {
    digest_id(entry).is_some_and(|(_, hash)| hash == "x")
}

fn digest_id<'a>(entry: &'a Acl<'_>) -> Option<(&'a str, &'a str)> {
    entry
        .id
        .id
        .as_deref()
        .filter(|_| entry.id.scheme.as_deref() == Some("digest"))?
        .rsplit_once(':')
}

fn request(op: MultiOp<'_>) -> Request<'_> {
    match op {
        MultiOp::CreateContainer(create) => Request::CreateContainer(create),
        MultiOp::CreateTtl(create) => Request::CreateTtl(create),
        MultiOp::Create(create) => Request::Create(create),
        _ => unreachable!("records only produce create operations"),
    }
}

/// Creates the records below `root`, parents first. With `force`, they overwrite nodes that differ.
///
/// # Errors
/// If a server refuses a node, or a different node exists.
pub async fn write(client: &Client, root: &str, records: &[ZnodeRecord], force: bool) -> Result<WriteCounts, CliError> {
    let mut written = WriteCounts::default();
    let records = match records {
        // The root of the whole tree cannot be created, only compared and overwritten.
        [top, rest @ ..] if root.is_empty() && top.path.is_empty() => {
            let is_replaced = replace(client, "/", top, force).await? == Some(true);
            written.add(WriteCounts::existing(is_replaced));
            rest
        }
        all => all,
    };
    let requests: Vec<Request<'_>> = records.iter().map(|record| request(record.op(root))).collect();
    for (record, answer) in records.iter().zip(client.request_all(&requests).await) {
        match answer {
            Ok(_) => written.created += 1,
            Err(failure) => written.add(recover(client, root, record, force, failure).await?),
        }
    }
    Ok(written)
}

/// Completes a record whose create has failed, or whose reply was lost.
async fn recover(
    client: &Client,
    root: &str,
    record: &ZnodeRecord,
    force: bool,
    mut failure: Failure,
) -> Result<WriteCounts, CliError> {
    let path = format!("{root}{}", record.path);
    for attempt in 0..ATTEMPTS_MAX {
        match failure {
            Failure::Code(code) if code == Code::NodeExists.to_i32() => {
                if let Some(is_replaced) = replace(client, &path, record, force).await? {
                    return Ok(WriteCounts::existing(is_replaced));
                }
            }
            // Servers check the parent's ACL first, so they also refuse a node that exists.
            Failure::Code(code) if code == Code::NoAuth.to_i32() => {
                match replace(client, &path, record, force).await? {
                    Some(is_replaced) => return Ok(WriteCounts::existing(is_replaced)),
                    // The parent's ACL may have been set after this create was sent.
                    None if attempt == 0 => {}
                    None => return Err(CliError::refused(code, &path)),
                }
            }
            // The parent's own create may have been repeated after this one was sent.
            Failure::Code(code) if code == Code::NoNode.to_i32() && attempt == 0 => {}
            Failure::Code(code) if code == Code::NoNode.to_i32() => return Err(CliError::refused(code, parent(&path))),
            Failure::Code(code) => return Err(CliError::refused(code, &path)),
            Failure::ConnectionLoss | Failure::SessionLost => {
                client
                    .connected()
                    .await
                    .map_err(|error| CliError::about(error, &path))?;
            }
        }
        match client.request(&request(record.op(root))).await {
            Ok(_) => {
                return Ok(WriteCounts {
                    created: 1,
                    ..WriteCounts::default()
                });
            }
            Err(next) => failure = next,
        }
    }
    let bytes = record.data.as_ref().map_or(0, Vec::len);
    Err(format!("creating {path} failed {ATTEMPTS_MAX} times: check that its {bytes} bytes fit jute.maxbuffer").into())
}

impl fmt::Display for WriteCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} created, {} replaced, {} unchanged",
            self.created, self.replaced, self.same
        )
    }
}

impl WriteCounts {
    fn existing(is_replaced: bool) -> WriteCounts {
        WriteCounts {
            created: 0,
            replaced: is_replaced.into(),
            same: (!is_replaced).into(),
        }
    }

    pub(super) fn to_json(self) -> Value {
        json!({ "created": self.created, "replaced": self.replaced, "unchanged": self.same })
    }

    /// Adds the counts of `other` to these.
    pub fn add(&mut self, other: WriteCounts) {
        self.created += other.created;
        self.replaced += other.replaced;
        self.same += other.same;
    }
}

/// Makes an existing node equal to the record. Returns whether it differed, or `None` if it does not exist.
async fn replace(client: &Client, path: &str, record: &ZnodeRecord, force: bool) -> Result<Option<bool>, CliError> {
    let about = |error: ClientError| CliError::about(error, path);
    let Some(node) = client.get(path, false).await.map_err(about)? else {
        return Ok(None);
    };
    if node.stat.ephemeral_owner != 0 {
        return Err(format!("{path} already exists as an ephemeral node, which would vanish with its session").into());
    }
    let get_acl = Request::GetAcl(GetAclRequest { path: path.into() });
    let Some(reply) = client.read(&get_acl, path).await.map_err(about)? else {
        return Ok(None);
    };
    let acl: GetAclResponse<'_> = decoded(&reply.record, path).map_err(about)?;
    let is_same_data = node.data == record.data.as_deref().unwrap_or_default();
    let final_acl = |acl: &[Acl<'_>]| {
        acl.iter()
            .filter(|entry| !is_staged(entry))
            .map(acl_text)
            .collect::<Vec<_>>()
    };
    let is_same_list = final_acl(&acl.acl) == final_acl(&record.acl);
    let differs = !(is_same_data && is_same_list);
    if differs && !force {
        let what = if is_same_data {
            "a different ACL"
        } else {
            "different data"
        };
        return Err(format!("{path} already exists with {what}; -f overwrites it").into());
    }
    let set_data = async || {
        let data = record.data.as_deref().unwrap_or_default();
        client
            .set(path, data, -1)
            .await
            .map_err(|failure| CliError::failed_write(failure, path, data.len()))
    };
    let set_acl = async |acl: Vec<Acl<'_>>| {
        client
            .request(&Request::SetAcl(SetAclRequest {
                path: Some(path.into()),
                acl: Some(acl),
                version: -1,
            }))
            .await
    };
    let failed = |failure| CliError::failed(failure, path);
    let is_secret = !record.grants_anyone(perms::READ);
    if !is_same_data && !is_secret {
        set_data().await?;
    } else if !is_same_data && !is_same_list {
        // Neither value may be readable under the other's ACL, so only this command can read while they are exchanged.
        let unreadable = acl.acl.iter().map(|entry| Acl {
            perms: entry.perms & !perms::READ,
            ..entry.clone()
        });
        let staged = record.acl.iter().filter(|entry| is_staged(entry)).cloned();
        set_acl(unreadable.chain(staged).collect()).await.map_err(failed)?;
        if let Err(error) = set_data().await {
            // After a lost connection, the znode may have the new value, and must stay unreadable.
            if client.sync(path).await.is_ok()
                && client
                    .get(path, false)
                    .await
                    .is_ok_and(|now| now.is_some_and(|now| now.data == node.data))
            {
                set_acl(acl.acl).await.map_err(failed)?;
            }
            return Err(error);
        }
    }
    if !is_same_list
        || record
            .acl
            .iter()
            .any(|entry| is_staged(entry) && !acl.acl.contains(entry))
    {
        match set_acl(record.acl.clone()).await {
            // Staging needs admin permission. Without it, the children may already exist, or the ACL may allow them.
            Err(Failure::Code(code)) if is_same_list && code == Code::NoAuth.to_i32() => {}
            answer => drop(answer.map_err(failed)?),
        }
    }
    if !is_same_data && is_secret && is_same_list {
        set_data().await?;
    }
    Ok(Some(differs))
}

/// Fuzzing entry point: parses `bytes` as a line of an exported file.
///
/// # Panics
/// If a parsed record changes when it is written and parsed again, which is a bug.
pub fn fuzz_exported(bytes: &[u8]) {
    if let Ok(line) = std::str::from_utf8(bytes)
        && let Ok(znode) = CopiedZnode::from_json(line)
    {
        assert_eq!(CopiedZnode::from_json(&znode.to_json().to_string()), Ok(znode));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_through_json() {
        let plain = ZnodeRecord {
            path: "/a".to_owned(),
            data: Some(b"text".to_vec()),
            acl: vec![
                Acl::open(),
                Acl::new(1, "digest", "bob:hash="),
                Acl::new(3, "x509", "CN=a,O=b"),
            ],
            kind: ZnodeKind::Persistent,
        };
        let others = [
            plain.clone(),
            ZnodeRecord {
                data: None,
                kind: ZnodeKind::Container,
                ..plain.clone()
            },
            ZnodeRecord {
                data: Some(vec![0, 255]),
                kind: ZnodeKind::Ttl(7),
                path: String::new(),
                ..plain
            },
        ];
        for record in others {
            assert_eq!(ZnodeRecord::from_json(&record.to_json().to_string()), Ok(record));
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
            assert!(ZnodeRecord::from_json(line).is_err(), "{line}");
        }
        assert!(ZnodeRecord::from_json(r#"{"path":"/a"}"#).is_ok());
    }
}
