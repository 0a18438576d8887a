//! `cp`: copies a znode or a subtree, within an ensemble or to another one.

use client::internal::walk::WalkDetail;
use output::errln;

use crate::copier::Copier;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::overlap::{Overlap, overlap, relative};
use crate::records::{CopiedZnode, WriteCounts, warn_of_hidden_kinds};
use crate::session::{Cli, ZnodeLocation};
use crate::staged_acl::StagedAcls;

/// Runs `cp`, and reports how many znodes it has written.
pub(super) async fn cp(cli: &Cli, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    let from = cli.locate(&args.words[0]).await?;
    let to = cli.locate(&args.words[1]).await?;
    let copier = Copier::new(cli, &to, args.has("f"), acls);
    let copied = Box::pin(copy(&from, &to, args.has("r"), copier));
    let written = from.while_responsive(to.while_responsive(copied)).await?;
    cli.report(written, || written.to_json());
    Ok(())
}

/// Copies the znode at `from`, and its descendants if `is_recursive`. Ephemeral descendants are skipped.
async fn copy(
    from: &ZnodeLocation,
    to: &ZnodeLocation,
    is_recursive: bool,
    mut copier: Copier<'_>,
) -> Result<WriteCounts, CliError> {
    let source = from.name("");
    let target = to.name("");
    let overwrites_source = |path: &str| -> CliError {
        let name = from.name(path);
        format!("the copy of {name} would overwrite the source {source}: choose another target").into()
    };

    // If the source is below the target, this is the source's path relative to the target. A znode at the same relative
    // path below the source would be copied onto the source itself, so such a znode makes the copy fail.
    let source_in_target = match overlap(from, to).await? {
        None => None,
        Some(Overlap::SourceInTarget(path)) if from.exists(path).await? => return Err(overwrites_source(path)),
        Some(Overlap::SourceInTarget(path)) => Some(path),
        Some(Overlap::TargetInSource) => {
            return Err(format!("{target} is within {source} on the same ensemble: choose another target").into());
        }
    };

    from.sync().await?;
    let mut walk = from.walk(WalkDetail::All);
    let root = from.next_node(&mut walk).await?.ok_or_else(|| from.missing())?;
    if !is_recursive && !root.children.is_empty() {
        return Err(format!("{source} has children: use -r to copy them too").into());
    }

    let Some(root) = CopiedZnode::from_visit(from, root)? else {
        return Err(format!("{source} is ephemeral and cannot be copied").into());
    };
    let mut ephemerals = 0;
    copier.start().await?;
    copier.push(root).await?;

    while let Some(visit) = from.next_node(&mut walk).await? {
        if source_in_target.is_some_and(|path| relative(&visit.path, path).is_some()) {
            return Err(overwrites_source(&visit.path));
        }
        match CopiedZnode::from_visit(from, visit)? {
            Some(znode) => copier.push(znode).await?,
            None => ephemerals += 1,
        }
    }

    let written = copier.finish().await?;
    warn_of_hidden_kinds(from, &walk);
    if ephemerals > 0 {
        errln!("{ephemerals} ephemeral nodes were not copied: they belong to sessions");
    }
    Ok(written)
}
