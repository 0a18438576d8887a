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
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;

use client::znodes::{CreateMode, parent};
use output::{errln, outln};

use crate::copier::{Copier, progress};
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::reading::{LineError, TextLines, command_stdin, in_background};
use crate::records::{CopiedZnode, RecordError, WriteCounts};
use crate::session::{Cli, ZnodeLocation};
use crate::staged_acl::StagedAcls;
use crate::walk::WalkDetail;

/// The start of every line that `export` writes.
const LINE_START: &[u8] = br#"{"acl":["#;

/// How much of a file is read at a time, in search of its last newline.
const BLOCK_LEN: usize = 4096;

/// Why the next record of a file cannot be read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("{name}, {source}")]
    Unreadable { name: String, source: LineError },
    #[error("{name}, line {line}: {source}")]
    Invalid {
        name: String,
        line: u64,
        source: RecordError,
    },
}

impl From<ReadError> for CliError {
    fn from(error: ReadError) -> CliError {
        CliError::new(error)
    }
}

/// Why `export` cannot write to a file.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("the file already exists; use -c to resume an interrupted export")]
    Exists,
    #[error("the last line is not from an interrupted export; name another file")]
    NotAnExport,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The file that `export` writes.
struct ExportFile {
    file: File,
    /// The path in the last line of an interrupted export. The file already contains every znode up to this one.
    last_path: Option<String>,
}

/// Compares two paths by the order in which a [`Walk`](crate::walk::Walk) visits them.
pub(super) fn order(left: &str, right: &str) -> Ordering {
    left.split('/').cmp(right.split('/'))
}

/// Runs `export`, which writes a subtree to a file or to stdout. Ephemeral znodes are skipped.
pub(super) async fn export(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    if args.has("c") && args.words.len() == 1 {
        return Err("-c resumes an export to a file: name the file".into());
    }
    let location = cli.resolve(&args.words[0])?;
    let mut walk = location.walk(WalkDetail::All).await?;
    let root = cli.next_node(&mut walk).await?.ok_or_else(|| location.missing())?;

    // Without a file, the lines are printed to stdout.
    let mut output = match args.words.get(1) {
        Some(name) => Some(open_export_file(name, args)?),
        None => None,
    };
    let last_path = output.as_ref().and_then(|output| output.last_path.clone());
    let write_failed = |error| format!("cannot write: {error}");

    let bar = progress("exported");
    let mut count = 0u64;
    let mut ephemerals = 0;
    let mut next = Some(root);
    while let Some(visit) = next {
        if let Some(last_path) = &last_path
            && order(&visit.path, last_path).is_le()
        {
            // The interrupted export has already written this znode. It has also written all of the znode's
            // descendants, unless `last_path` may be one of them.
            if !last_path.starts_with(&visit.path) {
                walk.skip();
            }
        } else if let Some(znode) = CopiedZnode::from_visit(&location, visit)? {
            match &mut output {
                Some(output) => writeln!(output.file, "{}", znode.to_json()).map_err(write_failed)?,
                None => outln!("{}", znode.to_json()),
            }
            count += 1;
            bar.inc(1);
        } else {
            ephemerals += 1;
        }
        next = cli.next_node(&mut walk).await?;
    }
    bar.finish_and_clear();

    if let Some(output) = output {
        output.file.sync_all().map_err(write_failed)?;
    }
    errln!("{count} nodes exported, {ephemerals} ephemeral nodes skipped");
    Ok(())
}

/// Creates the file, or with `-c` opens it to resume.
fn open_export_file(name: &str, args: &ParsedArgs) -> Result<ExportFile, CliError> {
    let opened = if args.has("c") {
        ExportFile::resume(name)
    } else {
        ExportFile::create(name)
    };
    opened.map_err(|error| format!("{name}: {error}").into())
}

impl ExportFile {
    /// Creates the file, which must not exist.
    fn create(name: &str) -> Result<ExportFile, OpenError> {
        match OpenOptions::new().write(true).create_new(true).open(name) {
            Ok(file) => Ok(ExportFile { file, last_path: None }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(OpenError::Exists),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the file of an interrupted export, to continue after its last complete line.
    fn resume(name: &str) -> Result<ExportFile, OpenError> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(name)?;
        let complete = complete_len(&file)?;
        let mut records = Records::new("the file", (&file).take(complete));
        let mut last_path = None;
        while let Some(znode) = records.next()? {
            last_path = Some(znode.record.path);
        }

        // An incomplete last line, which can end within a character, is discarded and written again. It must begin like
        // an exported line, so that a file with other contents is not truncated.
        let mut tail = Vec::new();
        (&file).take(LINE_START.len() as u64).read_to_end(&mut tail)?;
        if !LINE_START.starts_with(&tail) {
            return Err(OpenError::NotAnExport);
        }
        file.set_len(complete)?;
        file.seek(SeekFrom::End(0))?;
        Ok(ExportFile { file, last_path })
    }
}

/// Returns the length of the file up to its last newline.
fn complete_len(file: &File) -> io::Result<u64> {
    let mut end = file.metadata()?.len();
    let mut block = [0; BLOCK_LEN];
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

    /// Returns the next record, or `None` at the end of the file. Blank lines are skipped.
    fn next(&mut self) -> Result<Option<CopiedZnode>, ReadError> {
        let unreadable = |source| ReadError::Unreadable {
            name: self.name.to_owned(),
            source,
        };

        while let Some(line) = self.lines.next().map_err(unreadable)? {
            if line.trim().is_empty() {
                continue;
            }
            return match CopiedZnode::from_json(line.trim()) {
                Ok(znode) => Ok(Some(znode)),
                Err(source) => Err(ReadError::Invalid {
                    name: self.name.to_owned(),
                    line: self.lines.number,
                    source,
                }),
            };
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

/// Runs `import`, which creates the znodes of an exported file below a path.
pub(super) async fn import(cli: &Cli, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    let name = &args.words[0];
    let to = cli.resolve(&args.words[1])?;
    let (file, parents) = check(name, &to)
        .await
        .map_err(|error| error.followed_by("Nothing was imported"))?;

    let outcome = "Earlier lines may have been imported. After fixing the cause, run import again";
    let records = Records::new(name, file);
    let copier = Copier::new(cli, &to, args.has("f"), acls);
    let written = write_all(records, &parents, &to, copier).await;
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

/// Creates the znodes of a validated file below `to`.
async fn write_all(
    mut records: Records<'_, File>,
    parents: &Parents,
    to: &ZnodeLocation,
    mut copier: Copier<'_>,
) -> Result<WriteCounts, CliError> {
    // Whether the top node, the znode at `to`, needs no further attention. That is so from the start if `to` is the
    // root of the whole tree, which always exists.
    let mut is_top_handled = to.path.is_empty();
    copier.start().await?;
    while let Some(znode) = records.next()? {
        // If the file has no line for the top node, create it without data.
        if !is_top_handled && !znode.record.path.is_empty() {
            let created = to.client.ensure(&to.path, CreateMode::Persistent).await;
            created.map_err(|error| to.map_error(error))?;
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

/// Passes each record to `on_record`, and returns the parents. Fails on empty input, which is what a failed `export`
/// leaves in a pipe.
fn for_each_record(
    name: &str,
    input: impl Read,
    mut on_record: impl FnMut(&CopiedZnode) -> Result<(), CliError>,
) -> Result<Parents, CliError> {
    let mut records = Records::new(name, input);
    let mut seen = HashSet::new();
    let mut parents = Parents::default();
    while let Some(znode) = records.next()? {
        let number = records.lines.number;
        let path = &znode.record.path;
        let parent_path = parent(&znode.record.path);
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
        on_record(&znode)?;
        seen.insert(znode.record.path);
    }

    if seen.is_empty() {
        Err(format!("{name} contains no nodes").into())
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

        let refused = ExportFile::create(name).is_err_and(|error| error.to_string().contains("-c"));
        assert!(refused, "an existing file needs -c");
        let resumed = ExportFile::resume(name).unwrap();

        assert_eq!(resumed.last_path.as_deref(), Some("/a"));
        assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 2);
    }

    #[test]
    fn paths_sort_in_depth_first_order() {
        let mut paths = ["/a-b", "/a/b", "", "/b", "/a"];
        paths.sort_by(|a, b| order(a, b));
        assert_eq!(paths, ["", "/a", "/a/b", "/a-b", "/b"]);
    }
}
