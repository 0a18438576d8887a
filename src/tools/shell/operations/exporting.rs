//! `export`: writes a subtree with one line of JSON per znode, parents first.
//!
//! It can be interrupted and resumed. Znodes are written in a fixed order, so the file's end shows the progress.
//!
//! Invariant: a line is marked as the last one only after the whole subtree was read, and every other line was written.
//! Each line is therefore held back until the next one is known.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, IsTerminal, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use client::internal::walk::{WalkDetail, order};
use indicatif::ProgressBar;
use output::errln;
use output::stdout::{is_output_lost, print_json};
use output::terminal::json_line;
use user_file::dash::is_dash;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::progress::progress;
use crate::records::{CopiedZnode, ExportedLine, ExportedLines, ReadError, warn_of_hidden_kinds};
use crate::session::Cli;

/// The start of every line that `export` writes.
const LINE_START: &[u8] = br#"{"acl":["#;
/// How much of a file is read at a time, in search of its last newline.
const BLOCK_LEN: usize = 4096;
/// How many bytes are collected for one write to a file.
const WRITE_LEN: usize = 64 << 10;
/// Only the owner may read a new file, because it has data and password hashes that ACLs protect.
const FILE_MODE: u32 = 0o600;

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

/// The lines of an export, on their way to a file or to stdout.
#[derive(Default)]
struct Export {
    /// `None` for stdout.
    file: Option<BufWriter<File>>,
    /// The newest line, which is not written yet.
    held: Option<ExportedLine>,
}

/// Runs `export`, which writes a subtree to a file or to stdout. Ephemeral znodes are skipped.
pub(super) async fn export(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    if args.has("c") && file_name(args).is_none() {
        return Err("-c resumes an export to a file: name the file".into());
    }
    let location = cli.resolve(&args.words[0])?;
    let mut walk = location.walk(WalkDetail::All);
    let root = cli.next_node(&mut walk).await?.ok_or_else(|| location.missing())?;

    let Some(mut export) = open(args)? else {
        errln!("0 nodes exported, because the file is complete");
        return Ok(());
    };
    let resumed_after = export.held.as_ref().map(|line| line.znode.record.path.clone());

    // A terminal mixes stderr into the lines, and may lead to a file, as under `docker exec -t`.
    let is_on_terminal = export.file.is_none() && io::stdout().is_terminal();
    let bar = if is_on_terminal {
        ProgressBar::hidden()
    } else {
        progress("exported")
    };
    let mut count = 0u64;
    let mut ephemerals = 0;
    let mut next = Some(root);
    while let Some(visit) = next {
        if let Some(last_path) = &resumed_after
            && order(&visit.path, last_path).is_le()
        {
            // The interrupted export has already written this znode. It has also written all of the znode's
            // descendants, unless `last_path` may be one of them.
            if !last_path.starts_with(&visit.path) {
                walk.skip();
            }
        } else if let Some(znode) = CopiedZnode::from_visit(&location, visit)? {
            export.push(znode)?;
            count += 1;
            bar.inc(1);
        } else {
            ephemerals += 1;
        }
        next = cli.next_node(&mut walk).await?;
    }
    bar.finish_and_clear();

    export.finish()?;
    warn_of_hidden_kinds(&location, &walk);
    if !is_on_terminal || ephemerals > 0 {
        errln!("{count} nodes exported, {ephemerals} ephemeral nodes skipped");
    }
    Ok(())
}

/// Returns the file to write, or `None` for stdout.
fn file_name(args: &ParsedArgs) -> Option<&str> {
    args.words.get(1).map(String::as_str).filter(|name| !is_dash(name))
}

/// Opens the output that the arguments name. Returns `None` if `-c` finds nothing left to do.
fn open(args: &ParsedArgs) -> Result<Option<Export>, CliError> {
    let Some(name) = file_name(args) else {
        return Ok(Some(Export::default()));
    };
    let opened = if args.has("c") {
        Export::resume(name)
    } else {
        Export::create(name).map(Some)
    };
    opened.map_err(|error| format!("{name}: {error}").into())
}

impl Export {
    /// Creates the file, which must not exist.
    fn create(name: &str) -> Result<Export, OpenError> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(FILE_MODE);
        match options.open(name) {
            Ok(file) => Ok(Export::with_file(file, None)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(OpenError::Exists),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the file of an interrupted export, and takes its last whole line back, because that may turn out to be the
    /// export's last one. Returns `None` if the export is complete.
    fn resume(name: &str) -> Result<Option<Export>, OpenError> {
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE);
        let mut file = options.open(name)?;
        let whole_len = line_start(&file, file.metadata()?.len())?;
        let mut lines = ExportedLines::new("the file", (&file).take(whole_len));
        let mut held = None;
        let mut held_number = 0;
        while let Some(line) = lines.next()? {
            held = Some(line);
            held_number = lines.number();
        }
        let ends_with_blank_line = lines.number() > held_number + 1;

        // An incomplete last line, which can end within a character, is discarded and written again. It must begin like
        // an exported line, so that a file with other contents is not truncated.
        let mut tail = Vec::new();
        (&file).take(LINE_START.len() as u64).read_to_end(&mut tail)?;
        if ends_with_blank_line || !LINE_START.starts_with(&tail) {
            return Err(OpenError::NotAnExport);
        }
        if held.as_ref().is_some_and(|line| line.is_last) {
            return Ok(None);
        }

        file.set_len(line_start(&file, whole_len.saturating_sub(1))?)?;
        file.seek(SeekFrom::End(0))?;
        Ok(Some(Export::with_file(file, held)))
    }

    fn with_file(file: File, held: Option<ExportedLine>) -> Export {
        Export {
            file: Some(BufWriter::with_capacity(WRITE_LEN, file)),
            held,
        }
    }

    /// Adds a znode, and writes the line before it.
    fn push(&mut self, znode: CopiedZnode) -> Result<(), CliError> {
        let line = ExportedLine {
            znode,
            is_first: self.held.is_none(),
            is_last: false,
        };
        match self.held.replace(line) {
            Some(previous) => self.write(&previous),
            None => Ok(()),
        }
    }

    /// Writes the last line, and syncs the file.
    fn finish(mut self) -> Result<(), CliError> {
        if let Some(line) = self.held.take() {
            self.write(&ExportedLine { is_last: true, ..line })?;
        }
        let Some(mut file) = self.file else {
            return Ok(());
        };
        let synced = file.flush().and_then(|()| file.get_ref().sync_all());
        synced.map_err(|error| write_failed(&error))
    }

    fn write(&mut self, line: &ExportedLine) -> Result<(), CliError> {
        let json = line.to_json();
        if let Some(file) = &mut self.file {
            return writeln!(file, "{}", json_line(&json)).map_err(|error| write_failed(&error));
        }
        print_json(&json);
        if is_output_lost() {
            return Err("the export is incomplete".into());
        }
        Ok(())
    }
}

fn write_failed(error: &io::Error) -> CliError {
    format!("cannot write: {error}").into()
}

/// Returns the offset after the last newline before `end`, or 0 if there is none.
fn line_start(file: &File, mut end: u64) -> io::Result<u64> {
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
