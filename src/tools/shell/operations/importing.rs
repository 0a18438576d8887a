//! `import`: creates the znodes of a file with one line of JSON per znode, parents first. It can be repeated after an
//! interruption.
//!
//! Invariant: the whole file is validated before the first write. To do so, the paths are kept in memory, but not the
//! data.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{BufWriter, Read, Seek, Write};

use client::path::parent;
use user_file::dash;

use crate::copier::{BATCH_LEN, Copier};
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::parents::create_parents;
use crate::progress::progress;
use crate::reading::in_background;
use crate::records::{CopiedZnode, ExportedLine, ExportedLines, WriteCounts};
use crate::session::{Cli, ZnodeLocation};
use crate::staged_acl::StagedAcls;

/// The relative paths of the parents in a file.
#[derive(Default)]
struct Parents {
    /// The number of children that each parent has in the file.
    children: HashMap<String, usize>,
    /// Parents that no earlier line creates, so they must already exist.
    required: BTreeSet<String>,
}

/// Runs `import`, which creates the znodes of an exported file below a path.
pub(super) async fn import(cli: &Cli, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    let name = &args.words[0];
    let to = cli.resolve(&args.words[1])?;
    let (file, parents) = check(name, &to)
        .await
        .map_err(|error| error.followed_by("Nothing was imported"))?;

    let outcome = "Earlier lines, and later lines that were already sent, may have been imported. After fixing the \
                   cause, run import again";
    let lines = ExportedLines::new(name, file);
    let copier = Copier::new(cli, &to, args.has("f"), acls);
    let written = write_all(lines, &parents, &to, copier).await;
    let written = written.map_err(|error| error.followed_by(outcome))?;
    cli.report(written, || written.to_json());
    Ok(())
}

/// Checks everything that can be known before the first write, and returns a file to read the records from.
async fn check(name: &str, to: &ZnodeLocation) -> Result<(File, Parents), CliError> {
    let owned_name = name.to_owned();
    let (file, parents) = in_background(move || validate(&owned_name)).await?;
    to.sync().await?;
    let required: Vec<&String> = parents.required.iter().collect();
    for batch in required.chunks(BATCH_LEN) {
        let paths: Vec<String> = batch.iter().map(|path| to.absolute(path)).collect();
        for (path, found) in batch.iter().zip(to.client.stats_and_kinds(&paths).await) {
            if found.map_err(|error| to.map_error(error))?.is_none() {
                let parent = to.name(path);
                return Err(
                    format!("{parent} does not exist, and {name} has no line for it before its children").into(),
                );
            }
        }
    }
    Ok((file, parents))
}

/// Creates the znodes of a validated file below `to`.
async fn write_all(
    mut lines: ExportedLines<'_, File>,
    parents: &Parents,
    to: &ZnodeLocation,
    mut copier: Copier<'_>,
) -> Result<WriteCounts, CliError> {
    // Whether the top node, the znode at `to`, needs no further attention. That is so from the start if `to` is the
    // root of the whole tree, which always exists.
    let mut is_top_handled = to.path.is_empty();
    copier.start().await?;
    while let Some(ExportedLine { znode, .. }) = lines.next()? {
        // If the file has no line for the top node, create it like a missing parent.
        if !is_top_handled && !znode.record.path.is_empty() {
            create_parents(&to.client, &to.path).await?;
        }
        is_top_handled = true;

        let children = parents.children.get(&znode.record.path).copied().unwrap_or(0);
        copier.push(CopiedZnode { children, ..znode }).await?;
    }
    copier.finish().await
}

/// Parses every line of the file `name`, and returns a file from which the records can be read again. Input that cannot
/// be read twice, such as a pipe, is copied to an unnamed temporary file.
fn validate(name: &str) -> Result<(File, Parents), CliError> {
    let unreadable = |error| format!("{name}: {error}");
    if dash::is_dash(name) {
        return spool("standard input", dash::open(name).map_err(unreadable)?);
    }
    let mut file = File::open(name).map_err(unreadable)?;
    if !file.metadata().map_err(unreadable)?.is_file() {
        return spool(name, file);
    }
    let parents = for_each_record(name, &file, |_| Ok(()))?;
    file.rewind().map_err(unreadable)?;
    Ok((file, parents))
}

/// Parses every line of `input`, and copies the records to an unnamed file.
fn spool(name: &str, input: impl Read) -> Result<(File, Parents), CliError> {
    let failed = |error| format!("cannot buffer {name} in a temporary file: {error}. Set TMPDIR to another directory");
    let mut copy = BufWriter::new(tempfile::tempfile().map_err(failed)?);
    let parents = for_each_record(name, input, |record| {
        writeln!(copy, "{}", record.to_json()).map_err(failed)?;
        Ok(())
    })?;
    let mut file = copy.into_inner().map_err(|error| failed(error.into_error()))?;
    file.rewind().map_err(failed)?;
    Ok((file, parents))
}

/// Passes each line to `on_record`, and returns the parents. Fails on what a failed `export` leaves behind: no input,
/// or a first line without the last one.
fn for_each_record(
    name: &str,
    input: impl Read,
    mut on_record: impl FnMut(&ExportedLine) -> Result<(), CliError>,
) -> Result<Parents, CliError> {
    let mut lines = ExportedLines::new(name, input);
    let mut seen = HashSet::new();
    let mut parents = Parents::default();
    let mut lacks_last_line = false;
    let bar = progress("checked");
    while let Some(line) = lines.next()? {
        let number = lines.number();
        let path = &line.znode.record.path;
        let parent_path = parent(path);
        if seen.contains(path) {
            return Err(format!("{name}, line {number}: duplicate path {path:?}").into());
        }
        if path.is_empty() && !seen.is_empty() {
            return Err(format!("{name}, line {number}: the top node must come first").into());
        }
        if !parent_path.is_empty() && !seen.contains(parent_path) {
            parents.required.insert(parent_path.to_owned());
        }
        if !path.is_empty() {
            *parents.children.entry(parent_path.to_owned()).or_default() += 1;
        }
        lacks_last_line = (lacks_last_line || line.is_first) && !line.is_last;
        on_record(&line)?;
        seen.insert(line.znode.record.path);
        bar.inc(1);
    }

    if seen.is_empty() {
        Err(format!("{name} contains no nodes").into())
    } else if lacks_last_line {
        Err(format!(
            "{name} is cut off: no line has \"last\":true. Export it again, or resume with export -c. If you have \
             removed lines on purpose, also remove \"first\":true"
        )
        .into())
    } else {
        Ok(parents)
    }
}
