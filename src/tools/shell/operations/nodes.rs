//! `ls` and `getEphemerals`, and the output of a znode's data and stat.

use client::internal::walk::WalkDetail;
use client::internal::{Page, decoded};
use output::stdout::{self, print_item, print_json};
use output::terminal::{escape, json_line};
use output::{errln, outln};
use proto::record::{GetDataResponse, GetEphemeralsRequest, GetEphemeralsResponse, Request, Stat};
use serde_json::json;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::{Cli, data_json};
use crate::show::{SCREEN_BYTES, SCREEN_NAMES, base64, format_for_terminal, hex_dump, one_line, stat_json, stat_text};

/// How many names of a long list are printed at a time, so that its text is never in memory as a whole.
const PART_NAMES: usize = 4_096;

/// Prints a stat with one field per line, or as JSON.
pub(super) fn show_stat(cli: &Cli, stat: &Stat) {
    cli.print_text(stat_text(stat), || stat_json(stat));
}

/// Returns whether a read should set a watch: with `-w`, or in zkCli's deprecated form, as in `get /a true`. There,
/// even `false` sets a watch.
pub(super) fn wants_watch(args: &ParsedArgs) -> Result<bool, CliError> {
    match args.words.get(1).map(String::as_str) {
        None => Ok(args.has("w")),
        Some("true" | "false" | "watch" | "1" | "0") => Ok(true),
        Some(word) => Err(format!("too many arguments: {word:?} follows the path; -w sets a watch").into()),
    }
}

/// Prints the reply to `get`. On a terminal, the data is escaped.
pub(super) fn show_data(cli: &Cli, args: &ParsedArgs, response: &GetDataResponse<'_>) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    if cli.as_json {
        let (key, data) = data_json(response.data);
        let json = json!({ "path": typed_path, key: data, "stat": stat_json(&response.stat) });
        print_json(&json);
        return Ok(());
    }

    print_data(cli, args, response.data)?;
    if args.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

/// Prints a znode's data in the format that the options of `get` select.
fn print_data(cli: &Cli, args: &ParsedArgs, data: Option<&[u8]>) -> Result<(), CliError> {
    let is_bare = args.has("n");
    let data: &[u8] = match data {
        Some(data) => data,
        None if is_bare => b"",
        // zkCli prints this for a znode without data.
        None => b"null",
    };

    let text = if args.has("x") {
        Some(hex_dump(data))
    } else if args.has("b") {
        Some(base64(data))
    } else if cli.is_terminal {
        let len_max = if cli.shortens_output { SCREEN_BYTES } else { usize::MAX };
        Some(escape(format_for_terminal(data, len_max).as_bytes()))
    } else {
        None
    };
    match text {
        Some(text) if is_bare => stdout::print(text)?,
        Some(text) => outln!("{text}"),
        None if is_bare => stdout::print(data)?,
        None => print_item(data),
    }
    Ok(())
}

/// Runs `ls`, which prints a znode's children, or with `-R` the paths of its whole subtree.
pub(super) async fn ls(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let watch = wants_watch(args)?;
    let path = cli.path(typed_path)?;
    let found = cli
        .client
        .page_after(&path, "", watch)
        .await
        .map_err(|error| cli.map_error(error))?;
    let (page, stat) = found.ok_or_else(|| CliError::no_node(typed_path))?;
    let is_long = page.next_after.is_some() || page.names.len() > PART_NAMES;
    if args.has("R") {
        drop(page);
        ls_all(cli, typed_path, watch).await?;
    } else if is_long && !cli.shortens_output {
        show_pages(cli, &path, page).await?;
    } else {
        // The stat also counts the children on later pages.
        let count = page.names.len().max(stat.num_children.unsigned_abs() as usize);
        show_names(cli, &page.names, count);
    }

    if args.has("s") {
        show_stat(cli, &stat);
    }
    Ok(())
}

/// Prints `names` in brackets, as Java prints a list. `count` is the length of the whole list, of which `names` may be
/// only the first page. The interactive shell truncates a long list, and a notice reports `count`.
pub(super) fn show_names(cli: &Cli, names: &[String], count: usize) {
    let visible_len = if cli.shortens_output {
        names.len().min(SCREEN_NAMES)
    } else {
        names.len()
    };
    cli.print(format_args!("[{}]", names[..visible_len].join(", ")), || json!(names));
    if cli.shortens_output && visible_len < count {
        errln!("… {count} in total; run the command outside the shell to see them all");
    }
}

/// Prints the list that begins with `page` in the same format, one page at a time.
async fn show_pages(cli: &Cli, path: &str, mut page: Page) -> Result<(), CliError> {
    let separator = if cli.as_json { "," } else { ", " };
    let mut prefix = "[";
    while !page.names.is_empty() && !stdout::is_pipe_closed() {
        for names in page.names.chunks(PART_NAMES) {
            let mut part = String::new();
            for name in names {
                part += prefix;
                if cli.as_json {
                    part += &json_line(&json!(name));
                } else {
                    part += &one_line(name);
                }
                prefix = separator;
            }
            stdout::print_part(format_args!("{part}"));
        }
        drop(page.names);
        let Some(after) = page.next_after else { break };
        page = cli
            .client
            .next_page(path, &after)
            .await
            .map_err(|error| cli.map_error(error))?;
    }
    outln!("]");
    Ok(())
}

/// Prints the paths of a znode and its descendants. With `watch`, it sets a child watch on each descendant. The caller
/// has already set the watch on the znode itself.
async fn ls_all(cli: &Cli, typed_path: &str, watch: bool) -> Result<(), CliError> {
    let location = cli.resolve(typed_path)?;
    let _progress = cli.show_progress();
    let mut walk = location.walk(WalkDetail::Names);
    if watch {
        walk = walk.watching();
    }

    let print = |path: &str| cli.print(path, || json!({ "path": path }));
    print(typed_path);
    while let Some(visit) = cli.next_node(&mut walk).await? {
        let mut page = Page {
            next_after: visit.next_after(),
            names: visit.children,
        };
        let parent = visit.path;
        loop {
            for name in page.names {
                print(&location.name(&format!("{parent}/{name}")));
            }
            let Some(after) = page.next_after else { break };
            page = cli
                .client
                .next_page(&location.absolute(&parent), &after)
                .await
                .map_err(|error| cli.map_error(error))?;
        }
    }
    Ok(())
}

/// Runs `getEphemerals`, which lists the session's ephemeral znodes whose paths start with a prefix.
pub(super) async fn ephemerals(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.path_or_root(0);
    let request = Request::GetEphemerals(GetEphemeralsRequest {
        prefix_path: Some(cli.path(typed_path)?.into()),
    });
    let reply = cli.read(&request, typed_path).await?;
    let response: GetEphemeralsResponse<'_> =
        decoded(&reply.record, typed_path).map_err(|error| cli.map_error(error))?;
    let mut names: Vec<String> = response
        .ephemerals
        .iter()
        .map(|path| cli.strip_chroot(path).into())
        .collect();
    names.sort_unstable();
    show_names(cli, &names, names.len());
    Ok(())
}
