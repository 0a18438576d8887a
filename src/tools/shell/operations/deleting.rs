//! Deletes znodes and whole subtrees: `rm` and `deleteall`.

use client::internal::walk::WalkDetail;
use client::path::is_reserved;
use client::{Client, ClientError};
use output::errln;
use proto::record::{DeleteRequest, Request};
use serde_json::json;
use tree::code::Code;

use crate::copier::BATCH_LEN;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::progress::progress;
use crate::session::{Cli, ZnodeLocation};

/// The default number of znodes that are deleted in one transaction.
const BATCH_LEN_DEFAULT: usize = 100;
/// The largest batch, which must fit `jute.maxbuffer`. It is zkCli's default.
const BATCH_LEN_MAX: usize = 1_000;

/// Deletes each path. Like rm(1), it continues after a path that it cannot delete.
pub(super) async fn rm(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    if args.has("v") && (args.has("r") || args.words.len() > 1) {
        return Err("-v checks the version of a single node, and cannot be combined with -r or several paths".into());
    }
    let resolve = |typed_path: &String| cli.resolve(typed_path);
    let locations = args.words.iter().map(resolve).collect::<Result<Vec<_>, _>>()?;

    let mut last_error: Option<CliError> = None;
    let mut on_error = |error: CliError, location: &ZnodeLocation| {
        let is_ignored = args.has("f") && error == location.missing();
        // The shell prints the error that is returned, so only the earlier ones are printed here.
        if !is_ignored && let Some(earlier) = last_error.replace(error) {
            errln!("{}", earlier.text);
        }
    };
    if args.has("n") || args.has("r") {
        for location in &locations {
            if let Err(error) = remove_subtree(cli, args, location).await {
                on_error(error, location);
            }
        }
    } else {
        delete_each(cli, &locations, args.version()?, on_error).await;
    }
    last_error.map_or(Ok(()), Err)
}

/// Deletes znodes without children, in this order.
async fn delete_each(
    cli: &Cli,
    locations: &[ZnodeLocation],
    version: i32,
    mut on_error: impl FnMut(CliError, &ZnodeLocation),
) {
    let request = |location: &ZnodeLocation| {
        let path = Some(location.absolute("").into());
        Request::Delete(DeleteRequest { path, version })
    };
    let bar = progress("deleted");
    for batch in locations.chunks(BATCH_LEN) {
        let outcomes = cli.client.write_each(batch, request).await;
        let mut errors: Vec<_> = outcomes.into_iter().map(Result::err).collect();
        if locations.len() > 1 {
            confirm_deletions(&cli.client, batch, &mut errors).await;
        }
        for (location, error) in batch.iter().zip(errors) {
            if let Some(error) = error {
                on_error(CliError::about_one_of_many(error, &location.name("")), location);
            }
        }
        if locations.len() > BATCH_LEN {
            bar.inc(batch.len() as u64);
        }
    }
}

/// Clears the error of each location whose reply was lost, and whose znode no longer exists.
async fn confirm_deletions(client: &Client, locations: &[ZnodeLocation], errors: &mut [Option<ClientError>]) {
    let is_unknown = |index: &usize| errors[*index] == Some(ClientError::ConnectionLoss);
    let unknown: Vec<usize> = (0..errors.len()).filter(is_unknown).collect();
    // The new connection may be to a server that has not applied the deletions yet.
    if unknown.is_empty() || client.sync("/").await.is_err() {
        return;
    }

    let paths: Vec<String> = unknown.iter().map(|index| locations[*index].absolute("")).collect();
    for (index, found) in unknown.into_iter().zip(client.stats_and_kinds(&paths).await) {
        if matches!(found, Ok(None)) {
            errors[index] = None;
        }
    }
}

/// Deletes one path of `rm -r`, or with `-n` lists what would be deleted.
async fn remove_subtree(cli: &Cli, args: &ParsedArgs, location: &ZnodeLocation) -> Result<(), CliError> {
    if args.has("n") {
        let print = |name: &str| cli.print(name, || json!({ "path": name }));
        let extent = if args.has("r") { Extent::Subtree } else { Extent::Znode };
        let count = check_deletable(cli, location, extent, print).await?;
        errln!("{count} nodes would be deleted");
    } else {
        let count = delete_all(cli, location, BATCH_LEN_DEFAULT).await?;
        cli.report(
            format_args!("{count} nodes deleted"),
            || json!({ "path": location.name(""), "deleted": count }),
        );
    }
    Ok(())
}

/// Runs `deleteall`, which deletes a subtree in batches of `-b` znodes.
pub(super) async fn deleteall(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let batch_len = args.number("b")?.unwrap_or(BATCH_LEN_DEFAULT).clamp(1, BATCH_LEN_MAX);
    let location = cli.resolve(&args.words[0])?;
    delete_all(cli, &location, batch_len).await?;
    Ok(())
}

/// How much a command deletes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// One znode, which must have no children.
    Znode,
    /// A znode and its descendants.
    Subtree,
}

/// Checks that the subtree at `location` may be deleted, without deleting anything. Passes the name of each znode to
/// `on_path`, and returns the number of znodes.
///
/// The check fails if the znode at `location` is reserved for the servers, does not exist, or has children although
/// `extent` excludes them. It also fails if a part of the subtree cannot be listed.
async fn check_deletable(
    cli: &Cli,
    location: &ZnodeLocation,
    extent: Extent,
    on_path: impl Fn(&str),
) -> Result<u64, CliError> {
    // `absolute` and `name` take a path relative to `location`, so `""` means the znode at `location` itself.
    if is_reserved(&location.absolute("")) {
        let name = location.name("");
        return Err(
            format!("cannot delete {name}: the servers need it. Nothing was deleted; name its children").into(),
        );
    }

    let _progress = cli.show_progress();
    let mut walk = location.walk(WalkDetail::Names);
    let mut count = 0;
    while let Some(visit) = location.next_node(&mut walk).await? {
        if extent == Extent::Znode && !visit.children.is_empty() {
            return Err(CliError::refused(Code::NotEmpty, &location.name("")));
        }
        on_path(&location.name(&visit.path));
        cli.progress.on_znode();
        count += 1;
    }
    // The walk includes its root, so it is empty only if the znode at `location` does not exist.
    if count == 0 { Err(location.missing()) } else { Ok(count) }
}

/// Deletes a subtree, children first, and returns the number of deleted znodes.
async fn delete_all(cli: &Cli, location: &ZnodeLocation, batch_len: usize) -> Result<u64, CliError> {
    check_deletable(cli, location, Extent::Subtree, |_| {}).await?;
    let bar = progress("deleted");
    let deleted = location
        .client
        .delete_in_batches(&location.path, batch_len, |count| bar.set_position(count))
        .await;
    bar.finish_and_clear();
    deleted.map_err(|error| match error {
        ClientError::Refused { .. } => {
            let hint = "check the ACLs with getAcl, and stop the clients that write to the subtree";
            CliError::new("Failed to delete some node(s) in the subtree!").with_hint(hint)
        }
        error => location.map_error(error),
    })
}
