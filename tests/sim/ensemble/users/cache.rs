//! The znodes of the cache workload.
//!
//! Each transaction starts a new generation: it sets one znode, replaces another, and moves a third to a new name. All
//! three hold the generation's number, so a missed or partly applied transaction is visible in any later snapshot.
//! Sometimes the third is made unreadable first, so that its deletion causes no event.

use client::{Acl, Client, ClientError, Code, CreateMode, Znode, perms};
use proto::record::NO_WATCH;
use recipe::view::View;

use super::ROOT;

/// The number of znodes in a generation.
pub(crate) const ZNODES: usize = 3;

/// Tries to write the next generation. Returns the number of a generation that was certainly written, or 0. If the
/// client `may_hide` znodes, it sometimes makes the one that moves unreadable first.
pub(crate) async fn advance(client: &Client, may_hide: bool) -> Result<i64, ClientError> {
    let set_path = format!("{ROOT}/set");
    let replaced_path = format!("{ROOT}/replaced");
    let current = client.get(&set_path, NO_WATCH).await?;
    let generation_before = current.as_ref().map_or(0, generation);
    let moved_from = format!("{set_path}/{generation_before}");
    let moved_to = format!("{set_path}/{}", generation_before + 1);
    let text = (generation_before + 1).to_string();
    if may_hide && client.random().is_multiple_of(4) {
        hide(client, &moved_from).await?;
    }

    let transaction = client.transaction();
    let data = text.as_bytes();
    let mode = CreateMode::Persistent;
    let transaction = match current {
        None => transaction.create(ROOT, b"", mode).create(&set_path, data, mode),
        Some(_) => transaction
            .delete(&moved_from, None)
            .delete(&replaced_path, None)
            .set_data(&set_path, data, None),
    };
    let transaction = transaction
        .create(&replaced_path, data, mode)
        .create(&moved_to, data, mode);

    match transaction.commit().await {
        Ok(_) => Ok(generation_before + 1),
        // Another client has written this generation first.
        Err(error) if error.is(Code::NoNode) || error.is(Code::NodeExists) => Ok(generation_before),
        Err(error) => Err(error),
    }
}

/// Makes a znode unreadable, if it exists.
async fn hide(client: &Client, path: &str) -> Result<(), ClientError> {
    let unreadable = [Acl::new(perms::ALL & !perms::READ, "world", "anyone")];
    match client.set_acl(path, &unreadable, None).await {
        Err(error) if !error.is(Code::NoNode) => Err(error),
        _ => Ok(()),
    }
}

/// Returns the generation of each znode.
pub(crate) fn generations(view: &View) -> Vec<i64> {
    view.0.values().map(generation).collect()
}

fn generation(znode: &Znode) -> i64 {
    String::from_utf8_lossy(&znode.data)
        .parse()
        .expect("all values are numbers")
}
