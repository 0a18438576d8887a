//! `export` and `import`: a subtree as a file with one line of JSON per znode, parents first.
//!
//! Both commands can be interrupted and resumed. Znodes are written in a fixed order, so the last line marks an
//! export's progress.
//!
//! Invariant: `import` validates the whole file before its first write. To do so, it keeps the paths in memory, but not
//! the data.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::thread;

use client::znodes::{CreateMode, parent};
use futures_channel::oneshot;
use output::{errln, outln};

use crate::copying::{Copier, progress};
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::records::{WriteCounts, ZnodeRecord};
use crate::session::{Cli, ZnodeLocation};
use crate::walk::{Walk, WalkDetail};

/// Maximum line length: enough for a base64 value at the largest `jute.maxbuffer` in practical use.
const LINE_MAX: usize = 96 << 20;

/// Compares two paths by the order in which a [`Walk`] visits them.
pub(super) fn order(one: &str, other: &str) -> Ordering {
    one.split('/').cmp(other.split('/'))
}

pub(super) async fn export(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let place = cli.local_location(&cli.path(shown)?, shown);
    let mut walk = Walk::new(&cli.client, &place.path, WalkDetail::All).await.map_err(|error| cli.map_error(error))?;
    let mut root = Some(walk.next_node().await.map_err(|error| cli.map_error(error))?.ok_or_else(|| place.missing())?);
    let mut file = match given.words.get(1) {
        None => None,
        Some(name) => Some(open(name, given.has("c")).map_err(|problem| format!("{name}: {problem}"))?),
    };
    // When resuming, the file already contains every znode up to this path.
    let last = file.as_mut().and_then(|(_, last)| last.take());
    let (bar, mut count, mut ephemerals) = (progress("exported"), 0u64, 0);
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
        let Some(record) = ZnodeRecord::from_visit(visit)? else {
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
fn open(name: &str, goes_on: bool) -> Result<(File, Option<String>), String> {
    let say = |error: std::io::Error| error.to_string();
    if !goes_on {
        let made = OpenOptions::new().write(true).create_new(true).open(name);
        return made.map(|file| (file, None)).map_err(|error| match error.kind() {
            std::io::ErrorKind::AlreadyExists => {
                "the file already exists; use -c to resume an interrupted export".to_owned()
            }
            _ => error.to_string(),
        });
    }
    let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(name).map_err(say)?;
    let (mut whole, mut last) = (0, None);
    let mut lines = Lines::new(&file);
    while let Some(line) = lines.next()? {
        // An incomplete last line is discarded and written again.
        let Some(text) = line.strip_suffix('\n') else { break };
        last = Some(ZnodeRecord::from_json(text)?.path);
        whole += line.len() as u64;
    }
    file.set_len(whole).map_err(say)?;
    file.seek(SeekFrom::End(0)).map_err(say)?;
    Ok((file, last))
}

/// Reads lines of bounded length, including their line endings.
struct Lines<R>(BufReader<R>);

impl<R: Read> Lines<R> {
    fn new(from: R) -> Lines<R> {
        Lines(BufReader::new(from))
    }

    fn next(&mut self) -> Result<Option<String>, String> {
        let mut line = String::new();
        let read = self.0.by_ref().take(LINE_MAX as u64).read_line(&mut line).map_err(|error| error.to_string())?;
        if read == LINE_MAX {
            return Err(format!("a line is longer than {LINE_MAX} bytes"));
        }
        Ok((read > 0).then_some(line))
    }
}

/// The records of an exported file.
struct Records<'n, R> {
    name: &'n str,
    lines: Lines<R>,
    number: u64,
}

impl<'n, R: Read> Records<'n, R> {
    fn new(name: &'n str, from: R) -> Records<'n, R> {
        Records { name, lines: Lines::new(from), number: 0 }
    }

    fn next(&mut self) -> Result<Option<ZnodeRecord>, String> {
        loop {
            self.number += 1;
            let located = |problem| format!("{}, line {}: {problem}", self.name, self.number);
            let Some(line) = self.lines.next().map_err(located)? else { return Ok(None) };
            let line = line.trim_start_matches('\u{feff}').trim();
            if !line.is_empty() {
                return ZnodeRecord::from_json(line).map(Some).map_err(located);
            }
        }
    }
}

/// A file whose lines are all valid.
struct Validated {
    file: File,
    /// Parents that no earlier line creates, so they must already exist.
    required: BTreeSet<String>,
}

pub(super) async fn import(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let (name, shown) = (&given.words[0], &given.words[1]);
    let to = cli.local_location(&cli.path(shown)?, shown);
    let file = check(name, &to).await.map_err(|error| error.followed_by("Nothing was imported"))?;
    let outcome = "Earlier lines may have been imported. After fixing the cause, run import again";
    let written = write_all(Records::new(name, file), &to, given.has("f")).await;
    errln!("{}", written.map_err(|error| error.followed_by(outcome))?);
    Ok(())
}

/// Checks everything that can be known before the first write, and returns a file to read the records from.
async fn check(name: &str, to: &ZnodeLocation) -> Result<File, CliError> {
    let Validated { file, required } = validate_in_background(name).await?;
    to.sync().await?;
    for path in required {
        if !to.exists(&path).await? {
            let parent = to.name(&path);
            return Err(format!("{parent} does not exist, and {name} has no line for it before its children").into());
        }
    }
    Ok(file)
}

async fn write_all(mut records: Records<'_, File>, to: &ZnodeLocation, force: bool) -> Result<WriteCounts, CliError> {
    let (mut copier, mut has_top) = (Copier::start(to, force).await?, to.path.is_empty());
    while let Some(record) = records.next()? {
        // A file without a line for the top node gets an empty one.
        if !std::mem::replace(&mut has_top, true) && !record.path.is_empty() {
            to.client.ensure(&to.path, CreateMode::Persistent).await.map_err(|error| to.map_error(error))?;
        }
        copier.push(record).await?;
    }
    copier.finish().await
}

/// Validates the file on another thread. A pipe can be slow, and meanwhile the session must stay alive and a signal
/// must be able to interrupt the command.
async fn validate_in_background(name: &str) -> Result<Validated, String> {
    let (name, (sender, validated)) = (name.to_owned(), oneshot::channel());
    // The receiver is gone if the command was interrupted.
    let work = move || drop(sender.send(validate(&name)));
    thread::Builder::new()
        .name("import".to_owned())
        .spawn(work)
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    validated.await.expect("the thread sends its result")
}

/// Parses every line. Input that cannot be read twice is copied to an unnamed file.
fn validate(name: &str) -> Result<Validated, String> {
    let unreadable = |error| format!("{name}: {error}");
    if name == "-" {
        return spool(name, std::io::stdin());
    }
    let mut file = File::open(name).map_err(unreadable)?;
    if !file.metadata().map_err(unreadable)?.is_file() {
        return spool(name, file);
    }
    let required = for_each_record(name, &file, |_| Ok(()))?;
    file.rewind().map_err(unreadable)?;
    Ok(Validated { file, required })
}

fn spool(name: &str, input: impl Read) -> Result<Validated, String> {
    let failed = |error| format!("cannot buffer {name} in a temporary file: {error}. Set TMPDIR to another directory");
    let mut copy = BufWriter::new(tempfile::tempfile().map_err(failed)?);
    let required = for_each_record(name, input, |record| writeln!(copy, "{}", record.to_json()).map_err(failed))?;
    let mut file = copy.into_inner().map_err(|error| failed(error.into_error()))?;
    file.rewind().map_err(failed)?;
    Ok(Validated { file, required })
}

/// Returns the parents that must already exist. Fails on empty input, which is what a failed `export` leaves in a pipe.
fn for_each_record(
    name: &str,
    input: impl Read,
    mut take: impl FnMut(&ZnodeRecord) -> Result<(), String>,
) -> Result<BTreeSet<String>, String> {
    let (mut records, mut seen, mut required) = (Records::new(name, input), HashSet::new(), BTreeSet::new());
    while let Some(record) = records.next()? {
        let (number, path, above) = (records.number, &record.path, parent(&record.path));
        if seen.contains(path) {
            return Err(format!("{name}, line {number}: duplicate path {path:?}"));
        }
        if path.is_empty() && !seen.is_empty() {
            return Err(format!("{name}, line {number}: the top node must come first"));
        }
        if !above.is_empty() && !seen.contains(above) {
            required.insert(above.to_owned());
        }
        take(&record)?;
        seen.insert(record.path);
    }
    if seen.is_empty() { Err(format!("{name} contains no nodes")) } else { Ok(required) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_resumes_after_its_last_complete_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x");
        let name = path.to_str().unwrap();
        std::fs::write(&path, "{\"path\":\"\"}\n{\"path\":\"/a\"}\n{\"path\":\"/a/b").unwrap();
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
