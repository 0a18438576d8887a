//! Encodes tree types for replies. The tree has its own `Stat` and `Acl`, because it must not depend on the wire
//! format.

use proto::jute::{Record, Writer};
use proto::record as wire;
use tree::acl::Acl;
use tree::owner::Owner;
use tree::stat::Stat;
use tree::tree::Tree;

/// Converts a tree `Stat` to the wire type.
pub fn stat(stat: &Stat) -> wire::Stat {
    wire::Stat {
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion,
        aversion: stat.aversion,
        ephemeral_owner: stat.ephemeral_owner,
        data_length: stat.data_length,
        num_children: stat.num_children,
        pzxid: stat.pzxid,
    }
}

/// Appends a Stat.
pub fn encode_stat(source: &Stat, writer: &mut Writer<'_>) {
    stat(source).encode(writer);
}

/// Appends the kind of the znode at `path`, if it exists and the body of the exists request asks for that.
pub fn encode_kind_if_asked(body: &[u8], tree: &Tree, path: &str, writer: &mut Writer<'_>) {
    if !body.ends_with(&wire::KIND_MARKER) {
        return;
    }
    let Some(node) = tree.get(path) else { return };
    let owner = tree.options().owners.classify(node.stat_persisted().ephemeral_owner);
    let kind = wire::KindResponse {
        is_container: owner == Owner::Container,
        ttl_ms: if let Owner::Ttl(ttl_ms) = owner { ttl_ms } else { 0 },
    };
    kind.encode(writer);
}

/// Appends an ACL list.
pub fn encode_acl(list: &[Acl], writer: &mut Writer<'_>) {
    writer.count(Some(list.len()));
    for entry in list {
        encode_acl_entry(entry.perms, &entry.scheme, &entry.id, writer);
    }
}

/// Appends one ACL entry, for callers that mask some of the entries.
pub(crate) fn encode_acl_entry(perms: i32, scheme: &str, id: &str, writer: &mut Writer<'_>) {
    writer.i32(perms);
    writer.string(Some(scheme));
    writer.string(Some(id));
}
