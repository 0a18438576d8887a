//! Reads the member lists, and checks the server ids, that users pass to commands.

use std::collections::BTreeMap;

use client::handle::Client;
use client::members;
use output::errln;
use user_file::properties::{self, Property};
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;

use crate::control;

/// Converts a file in Java's properties format, as zkCli reads it, to the member list of a reconfig request.
pub fn from_file(bytes: &[u8]) -> Result<String, String> {
    let properties = properties::parse(bytes).map_err(|error| format!("line {}: {error}", error.line))?;
    let mut values = BTreeMap::new();
    for Property { key, value, line } in &properties {
        if values.insert(key, value.trim()).is_some() {
            errln!("warning: line {line} of the member list replaces an earlier line for {key}");
        }
    }
    Ok(values.iter().map(|(key, value)| format!("{key}={value}\n")).collect())
}

/// Fails if one of `wanted` is not in `members`.
pub fn check_ids(mut wanted: impl Iterator<Item = u64>, members: &[u64]) -> Result<(), String> {
    let Some(id) = wanted.find(|id| !members.contains(id)) else {
        return Ok(());
    };
    if members.is_empty() {
        return Err(format!(
            "there is no member {id}: the server is standalone, not part of an ensemble"
        ));
    }
    let members: Vec<String> = members.iter().map(u64::to_string).collect();
    Err(format!(
        "there is no member {id}; the members are {}",
        members.join(", ")
    ))
}

/// Fails if `change` removes a member that does not exist, which a leader accepts. All other errors are left to the leader.
pub async fn check_removals(client: &Client, change: &MembershipChange<'_>) -> Result<(), String> {
    let Some(leaving) = change.leaving else { return Ok(()) };
    let read = async {
        // The client's member may not have applied the last change yet.
        client.sync("/").await?;
        members::current(client).await
    };
    let Ok(now) = control::with_timeout(client, read).await else {
        return Ok(());
    };
    let Ok(next) = change.apply(&now, now.version(), 1) else {
        return Ok(());
    };
    let ids = |list: &EnsembleConfig| list.members().keys().map(|id| id.to_u64()).collect::<Vec<_>>();
    // Removing and adding the same id replaces the member, whether or not it exists.
    let remaining = ids(&next);
    let removed = leaving
        .split(',')
        .filter_map(|id| id.trim().parse().ok())
        .filter(|id| !remaining.contains(id));
    check_ids(removed, &ids(&now))
}
