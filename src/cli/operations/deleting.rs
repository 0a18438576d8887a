//! Deletes znodes and whole subtrees: `rm` and `deleteall`.

use client::error::ClientError;
use client::path::is_reserved;
use output::errln;
use serde_json::json;
use tree::code::Code;

use crate::copier::progress;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::{Cli, ZnodeLocation};
use crate::walk::WalkDetail;

/// The default number of znodes that are deleted in one transaction.
const BATCH: usize = 100;
/// The largest batch, which must fit `jute.maxbuffer`. It is zkCli's default.
const BATCH_MAX: usize = 1_000;

/// Deletes each path. Like rm(1), it continues after a path that it cannot delete.
pub(super) async fn rm(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    if given.has("v") && (given.has("r") || given.words.len() > 1) {
        return Err("-v checks the version of a single node, and cannot be combined with -r or several paths".into());
    }
    let paths = given
        .words
        .iter()
        .map(|shown| cli.path(shown))
        .collect::<Result<Vec<_>, _>>()?;
    let mut failed: Option<CliError> = None;
    for (path, shown) in paths.iter().zip(&given.words) {
        let place = cli.local_location(path, shown);
        match remove(cli, given, &place).await {
            Err(error) if given.has("f") && error == place.missing() => {}
            Err(error) => {
                for earlier in failed.replace(error) {
                    errln!("{}", earlier.text);
                }
            }
            Ok(()) => {}
        }
    }
    failed.map_or(Ok(()), Err)
}

async fn remove(cli: &Cli, given: &ParsedArgs, place: &ZnodeLocation) -> Result<(), CliError> {
    if given.has("n") {
        let print = |name: &str| cli.print(name, || json!({ "path": name }));
        let count = check_deletable(place, given.has("r"), print).await?;
        errln!("{count} nodes would be deleted");
    } else if given.has("r") {
        let count = delete_all(place, BATCH).await?;
        cli.report(
            format_args!("{count} nodes deleted"),
            || json!({ "path": place.name(""), "deleted": count }),
        );
    } else {
        super::nodes::delete(cli, &place.name(""), given).await?;
    }
    Ok(())
}

pub(super) async fn deleteall(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let batch_len = given.number("b")?.unwrap_or(BATCH).clamp(1, BATCH_MAX);
    delete_all(&cli.local_location(&cli.path(shown)?, shown), batch_len)
        .await
        .map(drop)
}

/// Checks that the whole subtree can be listed, passes each path to `each`, and returns the number of znodes.
async fn check_deletable(place: &ZnodeLocation, is_recursive: bool, each: impl Fn(&str)) -> Result<u64, CliError> {
    if is_reserved(&place.absolute("")) {
        let name = place.name("");
        return Err(
            format!("cannot delete {name}: the servers need it. Nothing was deleted; name its children").into(),
        );
    }
    let mut walk = place.walk(WalkDetail::Names).await?;
    let mut count = 0;
    while let Some(visit) = walk.next_node().await.map_err(|error| place.map_error(error))? {
        if !is_recursive && !visit.children.is_empty() {
            return Err(CliError::refused(Code::NotEmpty.to_i32(), &place.name("")));
        }
        each(&place.name(&visit.path));
        count += 1;
    }
    if count == 0 { Err(place.missing()) } else { Ok(count) }
}

/// Deletes a subtree, children first, and returns the number of deleted znodes.
async fn delete_all(place: &ZnodeLocation, batch_len: usize) -> Result<u64, CliError> {
    check_deletable(place, true, |_| {}).await?;
    let bar = progress("deleted");
    let deleted = place
        .client
        .delete_in_batches(&place.path, batch_len, |count| bar.set_position(count))
        .await;
    bar.finish_and_clear();
    deleted.map_err(|error| match error {
        ClientError::Refused { .. } => {
            let hint = Some("check the ACLs with getAcl, and stop the clients that write to the subtree");
            CliError {
                hint,
                .."Failed to delete some node(s) in the subtree!".into()
            }
        }
        error => place.map_error(error),
    })
}
