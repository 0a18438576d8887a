//! Copies and deletes whole subtrees: `cp`, `rm` and `deleteall`.

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CreateMode, MultiError, delete, parent};
use indicatif::ProgressBar;
use output::{errln, outln};

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::overlap::{Overlap, overlap, relative};
use crate::records::{WriteCounts, ZnodeRecord, write};
use crate::session::{Cli, ZnodeLocation};
use crate::walk::{Walk, WalkDetail, WalkStep};

/// Number of znodes that are written or deleted in one batch.
const BATCH: usize = 100;

/// Creates a progress counter, which is visible only on a terminal.
pub(super) fn progress(what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.set_message(what);
    bar.set_style(indicatif::ProgressStyle::with_template("{msg} {pos}").expect("the template is valid"));
    bar
}

/// Creates the missing ancestors of a node.
pub(super) async fn create_ancestors(client: &Client, path: &str) -> Result<(), CliError> {
    match parent(path) {
        "" => Ok(()),
        above => client.ensure(above, CreateMode::Persistent).await.map_err(|error| CliError::about(error, above)),
    }
}

/// Writes records below a target, in batches.
pub(super) struct Copier<'p> {
    to: &'p ZnodeLocation,
    force: bool,
    batch: Vec<ZnodeRecord>,
    written: WriteCounts,
    bar: ProgressBar,
}

impl<'p> Copier<'p> {
    /// Creates the target's ancestors. With `force`, records overwrite nodes that differ.
    pub async fn start(to: &'p ZnodeLocation, force: bool) -> Result<Copier<'p>, CliError> {
        create_ancestors(&to.client, &to.path).await?;
        Ok(Copier { to, force, batch: Vec::new(), written: WriteCounts::default(), bar: progress("copied") })
    }

    /// Adds a record. Parents must come before their children.
    pub async fn push(&mut self, record: ZnodeRecord) -> Result<(), CliError> {
        self.batch.push(record);
        if self.batch.len() == BATCH { self.flush().await } else { Ok(()) }
    }

    /// Writes the remaining records, and returns the totals.
    pub async fn finish(mut self) -> Result<WriteCounts, CliError> {
        self.flush().await?;
        self.bar.finish_and_clear();
        Ok(self.written)
    }

    async fn flush(&mut self) -> Result<(), CliError> {
        self.written.add(write(&self.to.client, &self.to.path, &self.batch, self.force).await?);
        self.bar.inc(self.batch.len() as u64);
        self.batch.clear();
        Ok(())
    }
}

pub(super) async fn cp(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let (from, to) = (cli.locate(&given.words[0]).await?, cli.locate(&given.words[1]).await?);
    let copied = Box::pin(copy(&from, &to, given.has("r"), given.has("f")));
    errln!("{}", from.while_responsive(to.while_responsive(copied)).await?);
    Ok(())
}

async fn copy(
    from: &ZnodeLocation,
    to: &ZnodeLocation,
    is_recursive: bool,
    force: bool,
) -> Result<WriteCounts, CliError> {
    let (source, target) = (from.name(""), to.name(""));
    let overwrites_source = |path: &str| -> CliError {
        format!("the copy of {} would overwrite the source {source}: choose another target", from.name(path)).into()
    };
    // The copy of a node at this relative path would land on the source itself.
    let forbidden = match overlap(from, to).await? {
        None => None,
        Some(Overlap::SourceInTarget(path)) if from.exists(path).await? => return Err(overwrites_source(path)),
        Some(Overlap::SourceInTarget(path)) => Some(path),
        Some(Overlap::TargetInSource) => {
            return Err(format!("{target} is within {source} on the same ensemble: choose another target").into());
        }
    };
    from.sync().await?;
    let mut walk = Walk::new(&from.client, &from.path, WalkDetail::All).await.map_err(|error| from.map_error(error))?;
    let root = walk.next_node().await.map_err(|error| from.map_error(error))?.ok_or_else(|| from.missing())?;
    if !is_recursive && !root.children.is_empty() {
        return Err(format!("{source} has children: use -r to copy them too").into());
    }
    let root = ZnodeRecord::from_visit(root)?.ok_or_else(|| format!("{source} is ephemeral and cannot be copied"))?;
    let (mut copier, mut ephemerals) = (Copier::start(to, force).await?, 0);
    copier.push(root).await?;
    while let Some(visit) = walk.next_node().await.map_err(|error| from.map_error(error))? {
        if forbidden.is_some_and(|path| relative(&visit.path, path).is_some()) {
            return Err(overwrites_source(&visit.path));
        }
        match ZnodeRecord::from_visit(visit)? {
            Some(record) => copier.push(record).await?,
            None => ephemerals += 1,
        }
    }
    let written = copier.finish().await?;
    if ephemerals > 0 {
        errln!("{ephemerals} ephemeral nodes were not copied: they belong to sessions");
    }
    Ok(written)
}

pub(super) async fn rm(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    if !given.has("r") && !given.has("n") {
        return crate::nodes::delete(cli, given).await;
    }
    if given.has("r") && given.has("v") {
        return Err("-v checks the version of a single node, and cannot be combined with -r".into());
    }
    let path = cli.path(shown)?;
    if given.has("n") {
        let mut walk = Walk::new(&cli.client, &path, WalkDetail::Names).await.map_err(|error| cli.map_error(error))?;
        let mut count = 0;
        while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
            outln!("{}{}", shown.trim_end_matches('/'), visit.path);
            count += 1;
        }
        errln!("{count} nodes would be deleted");
        return Ok(());
    }
    let count = delete_all(&cli.local_location(&path, shown)).await?;
    errln!("{count} nodes deleted");
    Ok(())
}

pub(super) async fn deleteall(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    delete_all(&cli.local_location(&cli.path(shown)?, shown)).await.map(drop)
}

/// Deletes a subtree, children first, and returns the number of deleted znodes. It first checks that the whole subtree
/// can be listed.
async fn delete_all(place: &ZnodeLocation) -> Result<u64, CliError> {
    let mut walk =
        Walk::new(&place.client, &place.path, WalkDetail::Names).await.map_err(|error| place.map_error(error))?;
    let mut total = 0;
    while walk.next_node().await.map_err(|error| place.map_error(error))?.is_some() {
        total += 1;
    }
    if total == 0 {
        return Err(place.missing());
    }
    let (base, bar) = (&place.path, progress("deleted"));
    bar.set_length(total);
    let mut walk =
        Walk::new(&place.client, &place.path, WalkDetail::Names).await.map_err(|error| place.map_error(error))?;
    let (mut batch, mut deleted) = (Vec::new(), 0);
    loop {
        let step = walk.next().await.map_err(|error| place.map_error(error))?;
        let is_over = step.is_none();
        if let Some(WalkStep::Leave(below)) = step {
            // The server rejects the deletion of the root and of its own znodes, which fails the batch.
            batch.push(format!("{base}{below}"));
        }
        if batch.len() == BATCH || is_over && !batch.is_empty() {
            let ops = batch.iter().map(|path| delete(path.as_str())).collect();
            match place.client.multi(ops).await {
                Ok(_) => {}
                Err(MultiError::Refused { .. }) => {
                    bar.finish_and_clear();
                    return Err("Failed to delete some node(s) in the subtree!".into());
                }
                Err(_) => return Err(ClientError::ConnectionLoss.to_string().into()),
            }
            deleted += batch.len() as u64;
            bar.set_position(deleted);
            batch.clear();
        }
        if is_over {
            bar.finish_and_clear();
            return Ok(deleted);
        }
    }
}
