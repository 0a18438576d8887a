//! Reads the member lists, and checks the server ids, that users pass to commands.

use std::collections::BTreeMap;
use std::io;

use client::{Client, members};
use output::errln;
use user_file::properties::{self, Property};
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;

use crate::control;

/// Why the file with a member list cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MemberFileError {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file is not in Java's properties format.
    #[error("line {line}: {0}", line = .0.line)]
    Syntax(#[from] properties::ParseError),
}

/// A server id that is not in the member list.
#[derive(Debug, thiserror::Error)]
pub enum UnknownMember {
    /// The server has no member list.
    #[error("there is no member {0}: the server is standalone, not part of an ensemble")]
    Standalone(u64),
    /// The member list has other ids.
    #[error("there is no member {id}; the members are {}", id_list(.members))]
    NotListed {
        /// The unknown id.
        id: u64,
        /// The ids of the members.
        members: Vec<u64>,
    },
}

/// Formats server ids for a message, as in `1, 2, 3`.
pub fn id_list(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    ids.join(", ")
}

/// Converts a file in Java's properties format, as zkCli reads it, to the member list of a reconfig request.
pub fn from_file(bytes: &[u8]) -> Result<String, MemberFileError> {
    let properties = properties::parse(bytes)?;
    let mut values = BTreeMap::new();
    for Property { key, value, line } in &properties {
        if values.insert(key, value.trim()).is_some() {
            errln!("warning: line {line} of the member list replaces an earlier line for {key}");
        }
    }
    Ok(values.iter().map(|(key, value)| format!("{key}={value}\n")).collect())
}

/// Fails if one of `wanted` is not in `members`.
pub fn check_ids(mut wanted: impl Iterator<Item = u64>, members: &[u64]) -> Result<(), UnknownMember> {
    let Some(id) = wanted.find(|id| !members.contains(id)) else {
        return Ok(());
    };
    if members.is_empty() {
        return Err(UnknownMember::Standalone(id));
    }
    Err(UnknownMember::NotListed {
        id,
        members: members.to_vec(),
    })
}

/// Fails if `change` removes a member that does not exist. The check is made here because a leader accepts such a
/// change. If the member list cannot be read, or `change` is invalid in another way, this function succeeds and leaves
/// the decision to the leader.
pub async fn check_removals(client: &Client, change: &MembershipChange<'_>) -> Result<(), UnknownMember> {
    let Some(leaving) = change.leaving else { return Ok(()) };
    let read = async {
        // The client's member may not have applied the last change yet.
        client.sync("/").await?;
        members::current(client).await
    };

    let Ok(current) = control::with_timeout(client, read).await else {
        return Ok(());
    };
    let voters_min = 1;
    let Ok(next) = change.apply(&current, current.version(), voters_min) else {
        return Ok(());
    };

    let ids = |list: &EnsembleConfig| list.members().keys().map(|id| id.to_u64()).collect::<Vec<_>>();
    // Removing and adding the same id replaces the member, whether or not it exists.
    let remaining = ids(&next);
    let removed = leaving
        .split(',')
        .filter_map(|id| id.trim().parse().ok())
        .filter(|id| !remaining.contains(id));
    check_ids(removed, &ids(&current))
}
