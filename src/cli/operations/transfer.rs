//! `export` and `import`: a subtree as a file with one line of JSON per znode, parents first.
//!
//! Both commands can be interrupted and resumed. Znodes are written in a fixed order, so the last line marks an
//! export's progress.
//!
//! Invariant: `import` validates the whole file before its first write. To do so, it keeps the paths in memory, but not
//! the data.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;

use client::znodes::{CreateMode, parent};
use output::{errln, outln};

use crate::copier::{Copier, progress};
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::reading::{TextLines, command_stdin, in_background};
use crate::records::{CopiedZnode, WriteCounts};
use crate::session::{Cli, ZnodeLocation};
use crate::staged_acl::StagedAcls;
use crate::walk::WalkDetail;

/// The start of every line that `export` writes.
const LINE_START: &[u8] = br#"{"acl":["#;

/// Compares two paths by the order in which a [`Walk`] visits them.
pub(super) fn order(left: &str, right: &str) -> Ordering {
    left.split('/').cmp(right.split('/'))
}

pub(super) async fn export(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    if args.has("c") && args.words.len() == 1 {
        return Err("-c resumes an export to a file: name the file".into());
    }
    let location = cli.local_location(&cli.path(typed_path)?, typed_path);
    let mut walk = location.walk(WalkDetail::All).await?;
    let mut root = Some(
        walk.next_node()
            .await
            .map_err(|error| cli.map_error(error))?
            .ok_or_else(|| location.missing())?,
    );
    let mut file = match args.words.get(1) {
        None => None,
        Some(name) => Some(open(name, args.has("c")).map_err(|problem| format!("{name}: {problem}"))?),
    };
    // When resuming, the file already contains every znode up to this path.
    let last = file.as_mut().and_then(|(_, last)| last.take());
    let bar = progress("exported");
    let mut count = 0u64;
    let mut ephemerals = 0;
    while let Some(visit) = match root.take() {
        None => walk.next_node().await.map_err(|error| cli.map_error(error))?,
        root => root,
    } {
        if let Some(last) = &last
            && order(&visit.path, last).is_le()
        {
            if !last.starts_with(&visit.path) {
                walk.skip();
            }
            continue;
        }
        let Some(record) = CopiedZnode::from_visit(&location, visit)? else {
            ephemerals += 1;
            continue;
        };
        match &mut file {
            None => outln!("{}", record.to_json()),
            Some((file, _)) => {
                writeln!(file, "{}", record.to_json()).map_err(|error| format!("cannot write: {error}"))?
            }
        }
        count += 1;
        bar.inc(1);
    }
    bar.finish_and_clear();
    if let Some((file, _)) = file {
        file.sync_all().map_err(|error| format!("cannot write: {error}"))?;
    }
    errln!("{count} nodes exported, {ephemerals} ephemeral nodes skipped");
    Ok(())
}

/// Opens the export file. When resuming, also returns the path in its last complete line.
fn open(name: &str, resume: bool) -> Result<(File, Option<String>), String> {
    let say = |error: std::io::Error| error.to_string();
    if !resume {
        let made = OpenOptions::new().write(true).create_new(true).open(name);
        return made.map(|file| (file, None)).map_err(|error| match error.kind() {
            std::io::ErrorKind::AlreadyExists => {
                "the file already exists; use -c to resume an interrupted export".to_owned()
            }
            _ => error.to_string(),
        });
    }
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(name)
        .map_err(say)?;
    let mut last = None;
    // An incomplete last line, which can end within a character, is discarded and written again.
    let complete = complete_len(&file).map_err(say)?;
    let mut records = Records::new("the file", (&file).take(complete));
    while let Some(znode) = records.next()? {
        last = Some(znode.record.path);
    }
    let mut tail = Vec::new();
    (&file)
        .take(LINE_START.len() as u64)
        .read_to_end(&mut tail)
        .map_err(say)?;
    if !LINE_START.starts_with(&tail) {
        return Err("the last line is not from an interrupted export; name another file".to_owned());
    }
    file.set_len(complete).map_err(say)?;
    file.seek(SeekFrom::End(0)).map_err(say)?;
    Ok((file, last))
}

/// Returns the length of the file up to its last newline.
fn complete_len(file: &File) -> std::io::Result<u64> {
    let mut end = file.metadata()?.len();
    let mut block = [0; 4096];
    while end > 0 {
        let start = end.saturating_sub(block.len() as u64);
        let block = &mut block[..(end - start) as usize];
        file.read_exact_at(block, start)?;
        if let Some(at) = block.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// The records of an exported file.
struct Records<'n, R> {
    name: &'n str,
    lines: TextLines<R>,
}

impl<'n, R: Read> Records<'n, R> {
    fn new(name: &'n str, from: R) -> Records<'n, R> {
        Records {
            name,
            lines: TextLines::new(from),
        }
    }

    fn next(&mut self) -> Result<Option<CopiedZnode>, String> {
        while let Some(line) = self
            .lines
            .next()
            .map_err(|problem| format!("{}, {problem}", self.name))?
        {
            if !line.trim().is_empty() {
                let located = |problem| format!("{}, line {}: {problem}", self.name, self.lines.number);
                return CopiedZnode::from_json(line.trim()).map(Some).map_err(located);
            }
        }
        Ok(None)
    }
}

/// The relative paths of the parents in a file.
#[derive(Default)]
struct Parents {
    /// The number of children that each parent has in the file.
    children: HashMap<String, usize>,
    /// Parents that no earlier line creates, so they must already exist.
    required: BTreeSet<String>,
}

pub(super) async fn import(cli: &Cli, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    let name = &args.words[0];
    let typed_path = &args.words[1];
    let to = cli.local_location(&cli.path(typed_path)?, typed_path);
    let (file, parents) = check(name, &to)
        .await
        .map_err(|error| error.followed_by("Nothing was imported"))?;
    let outcome = "Earlier lines may have been imported. After fixing the cause, run import again";
    let written = write_all(
        Records::new(name, file),
        &parents,
        &to,
        Copier::new(cli, &to, args.has("f"), acls),
    )
    .await;
    let written = written.map_err(|error| error.followed_by(outcome))?;
    cli.report(written, || written.to_json());
    Ok(())
}

/// Checks everything that can be known before the first write, and returns a file to read the records from.
async fn check(name: &str, to: &ZnodeLocation) -> Result<(File, Parents), CliError> {
    let owned_name = name.to_owned();
    let (file, parents) = in_background(move || validate(&owned_name)).await?;
    to.sync().await?;
    for path in &parents.required {
        if !to.exists(path).await? {
            let parent = to.name(path);
            return Err(format!("{parent} does not exist, and {name} has no line for it before its children").into());
        }
    }
    Ok((file, parents))
}

async fn write_all(
    mut records: Records<'_, File>,
    parents: &Parents,
    to: &ZnodeLocation,
    mut copier: Copier<'_>,
) -> Result<WriteCounts, CliError> {
    let mut has_top = to.path.is_empty();
    copier.start().await?;
    while let Some(znode) = records.next()? {
        // A file without a line for the top node gets an empty one.
        if !std::mem::replace(&mut has_top, true) && !znode.record.path.is_empty() {
            to.client
                .ensure(&to.path, CreateMode::Persistent)
                .await
                .map_err(|error| to.map_error(error))?;
        }
        let children = parents.children.get(&znode.record.path).copied().unwrap_or(0);
        copier.push(CopiedZnode { children, ..znode }).await?;
    }
    copier.finish().await
}

/// Parses every line. Input that cannot be read twice is copied to an unnamed file.
fn validate(name: &str) -> Result<(File, Parents), String> {
    let unreadable = |error| format!("{name}: {error}");
    if name == "-" {
        return spool(name, command_stdin()?);
    }
    let mut file = File::open(name).map_err(unreadable)?;
    if !file.metadata().map_err(unreadable)?.is_file() {
        return spool(name, file);
    }
    let parents = for_each_record(name, &file, |_| Ok(()))?;
    file.rewind().map_err(unreadable)?;
    Ok((file, parents))
}

fn spool(name: &str, input: impl Read) -> Result<(File, Parents), String> {
    let failed = |error| format!("cannot buffer {name} in a temporary file: {error}. Set TMPDIR to another directory");
    let mut copy = BufWriter::new(tempfile::tempfile().map_err(failed)?);
    let parents = for_each_record(name, input, |record| {
        writeln!(copy, "{}", record.to_json()).map_err(failed)
    })?;
    let mut file = copy.into_inner().map_err(|error| failed(error.into_error()))?;
    file.rewind().map_err(failed)?;
    Ok((file, parents))
}

/// Returns the parents. Fails on empty input, which is what a failed `export` leaves in a pipe.
fn for_each_record(
    name: &str,
    input: impl Read,
    mut take: impl FnMut(&CopiedZnode) -> Result<(), String>,
) -> Result<Parents, String> {
    let mut records = Records::new(name, input);
    let mut seen = HashSet::new();
    let mut parents = Parents::default();
    while let Some(znode) = records.next()? {
        let number = records.lines.number;
        let path = &znode.record.path;
        let above = parent(&znode.record.path);
        if seen.contains(path) {
            return Err(format!("{name}, line {number}: duplicate path {path:?}"));
        }
        if path.is_empty() && !seen.is_empty() {
            return Err(format!("{name}, line {number}: the top node must come first"));
        }
        if !above.is_empty() && !seen.contains(above) {
            parents.required.insert(above.to_owned());
        }
        if !path.is_empty() {
            *parents.children.entry(above.to_owned()).or_default() += 1;
        }
        take(&znode)?;
        seen.insert(znode.record.path);
    }
    if seen.is_empty() {
        Err(format!("{name} contains no nodes"))
    } else {
        Ok(parents)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_resumes_after_its_last_complete_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x");
        let name = path.to_str().unwrap();
        std::fs::write(&path, "{\"path\":\"\"}\n{\"path\":\"/a\"}\n{\"acl\":[\"wor").unwrap();
        assert!(open(name, false).is_err_and(|problem| problem.contains("-c")));
        assert_eq!(open(name, true).unwrap().1.as_deref(), Some("/a"));
        assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 2);
    }

    #[test]
    fn paths_sort_in_depth_first_order() {
        let mut paths = ["/a-b", "/a/b", "", "/b", "/a"];
        paths.sort_by(|a, b| order(a, b));
        assert_eq!(paths, ["", "/a", "/a/b", "/a-b", "/b"]);
    }
}
