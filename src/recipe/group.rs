//! Who is there: a node for each member, as long as it lives.
//!
//! Layouts    a member's name is its node's, as Curator's GroupMember has it, or stands in the data as kazoo's Party wants it. Whoever
//!            lists a group understands all of them.

use std::convert::Infallible;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::Znode;

use crate::barrier::gone;
use crate::ephemerals::{Ephemerals, uuid};
use crate::view::{Depth, View};

/// Behind the id in the names of kazoo's Party.
const PARTY: &str = "__party__";
/// Digits of kazoo's ids.
const ID_LEN: usize = 32;

/// Whose names a member has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Curator's GroupMember.
    Curator,
    /// kazoo's Party.
    Kazoo,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// As it calls itself.
    pub name: String,
    /// What it tells of itself.
    pub data: Vec<u8>,
}

impl Member {
    /// Of a child of the group's node.
    pub fn of(node: &str, znode: &Znode) -> Member {
        let is_id = |id: &str| id.len() == ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let data = || znode.data.clone();
        match node.split_once('-') {
            _ if node.contains(PARTY) => {
                Member { name: String::from_utf8_lossy(&znode.data).into_owned(), data: Vec::new() }
            }
            // kazoo's ShallowParty.
            Some((id, name)) if is_id(id) => Member { name: name.to_owned(), data: Vec::new() },
            _ => Member { name: node.to_owned(), data: data() },
        }
    }
}

/// Everybody in the group, by name.
pub fn members(view: &View) -> Vec<Member> {
    let mut members: Vec<Member> = view.0.iter().map(|(node, znode)| Member::of(node, znode)).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Who is in the group of a node.
///
/// # Errors
/// When the server refuses.
pub async fn look(client: &Client, path: &str, watch: bool) -> Result<View, ClientError> {
    View::look(client, path, Depth::One, watch).await
}

/// Where a member's node is, and what it holds.
pub fn place(client: &Client, group: &str, member: &Member, layout: Layout) -> (String, Vec<u8>) {
    match layout {
        Layout::Curator => (format!("{group}/{}", member.name), member.data.clone()),
        Layout::Kazoo => {
            let id = uuid([client.random(), client.random()]).replace('-', "");
            (format!("{group}/{id}{PARTY}"), member.name.clone().into_bytes())
        }
    }
}

/// Keeps a node there as long as the future lives: it is made again when it is deleted, or when its session ends. Says each time
/// when it is there.
///
/// # Errors
/// When the server refuses.
///
/// # Cancel safety
/// Dropped, it leaves the node until the session ends.
pub async fn stay(
    client: &Client,
    path: &str,
    data: &[u8],
    mut on_there: impl FnMut(&Ephemerals),
) -> Result<Infallible, ClientError> {
    loop {
        let Some(place) = Ephemerals::announce(client, path, data).await? else { continue };
        on_there(&place);
        // Membership excludes no other client, so it needs no lease.
        place.during_session(gone(client, path, None)).await.transpose()?;
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;

    #[test]
    fn members_of_all_libraries_are_known_by_name() {
        let id = "b7997391d03640819c84e53d152f0417";
        let node = |data: &str| Znode { data: data.as_bytes().to_vec(), stat: Stat::default() };
        let name = |path: &str, data| Member::of(path, &node(data)).name;
        assert_eq!(name("one", "payload"), "one");
        assert_eq!(name(&format!("{id}__party__"), "two"), "two");
        assert_eq!(name(&format!("{id}-three-3"), "three-3"), "three-3");
        assert_eq!(name("host-4", ""), "host-4");
    }
}
