//! Group membership: each member has an ephemeral znode for as long as it is alive.
//!
//! A member's name is either the znode's name, as in Curator's GroupMember, or its data, as in kazoo's Party. Listing a
//! group recognizes all layouts.

use std::convert::Infallible;

use client::{Client, ClientError, Znode};

use crate::barrier::until_deleted;
use crate::ephemerals::{Ephemerals, random_uuid};
use crate::paths::child;
use crate::recovery::recovering;
use crate::view::{Depth, View};

/// The suffix after the id in the znode names of kazoo's Party.
const PARTY: &str = "__party__";
/// The number of hexadecimal digits in a kazoo id.
const ID_LEN: usize = 32;

/// The library whose znode layout a member uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Curator's GroupMember.
    Curator,
    /// kazoo's Party.
    Kazoo,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The name that the member chose.
    pub name: String,
    /// The member's payload.
    pub data: Vec<u8>,
}

impl Member {
    /// Decodes a child of the group's znode.
    pub fn of(node: &str, znode: &Znode) -> Member {
        if node.contains(PARTY) {
            return Member {
                name: String::from_utf8_lossy(&znode.data).into_owned(),
                data: Vec::new(),
            };
        }

        // kazoo's ShallowParty names the znode `<id>-<name>`.
        let is_id = |id: &str| id.len() == ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if let Some((id, name)) = node.split_once('-')
            && is_id(id)
        {
            return Member {
                name: name.to_owned(),
                data: Vec::new(),
            };
        }

        Member {
            name: node.to_owned(),
            data: znode.data.clone(),
        }
    }
}

/// Returns all members of the group, sorted by name.
pub fn members(view: &View) -> Vec<Member> {
    let mut members: Vec<Member> = view
        .znodes()
        .iter()
        .map(|(node, znode)| Member::of(node, znode))
        .collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Reads the znodes of the group at `path`.
///
/// # Errors
/// If the server rejects a request.
pub async fn read(client: &Client, path: &str, watch: bool) -> Result<View, ClientError> {
    View::read(client, path, Depth::One, watch).await
}

/// Returns the path and the data of a member's znode.
pub fn member_znode(client: &Client, group: &str, member: &Member, layout: Layout) -> (String, Vec<u8>) {
    match layout {
        Layout::Curator => (child(group, &member.name), member.data.clone()),
        Layout::Kazoo => {
            let id = random_uuid(client).replace('-', "");
            (child(group, &format!("{id}{PARTY}")), member.name.clone().into_bytes())
        }
    }
}

/// Keeps an ephemeral znode in place for as long as the future is polled. The znode is created again if it is deleted
/// or its session ends. `on_created` is called after each creation.
///
/// # Errors
/// If the server rejects a request, the client is closed, or its retry policy gives up.
///
/// # Cancel safety
/// If the future is dropped, the znode remains until the session ends. A [`Registration`](crate::Registration) deletes
/// it.
pub async fn keep_registered(
    client: &Client,
    path: &str,
    data: &[u8],
    mut on_created: impl FnMut(&Ephemerals),
) -> Result<Infallible, ClientError> {
    let client = &client.retrying();
    loop {
        let Some(znode) = recovering(client, || Ephemerals::create_or_replace(client, path, data)).await? else {
            continue;
        };
        on_created(&znode);
        // Membership excludes no other client, so it needs no lease.
        let deleted = recovering(client, || until_deleted(client, path, None));
        if let Some(Err(error)) = znode.during_session(deleted).await {
            return Err(error);
        }
        tracing::debug!(path, "the znode or its session is gone; registering again");
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;

    #[test]
    fn members_of_all_libraries_are_known_by_name() {
        let id = "b7997391d03640819c84e53d152f0417";
        let node = |data: &str| Znode {
            data: data.as_bytes().to_vec(),
            stat: Stat::default(),
        };
        let name = |path: &str, data| Member::of(path, &node(data)).name;
        assert_eq!(name("one", "payload"), "one");
        assert_eq!(name(&format!("{id}__party__"), "two"), "two");
        assert_eq!(name(&format!("{id}-three-3"), "three-3"), "three-3");
        assert_eq!(name("host-4", ""), "host-4");
    }
}
