//! Commands on a single znode, such as `create`, `get`, `set`, `delete`, `ls` and `stat`, and `getEphemerals`.

use client::pages::Page;
use client::znodes::decoded;
use output::duration::millis;
use output::stdout::{self, print_item};
use output::terminal::escape;
use output::{errln, outln};
use proto::record::{
    Acl, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest, GetAllChildrenNumberRequest,
    GetAllChildrenNumberResponse, GetDataRequest, GetDataResponse, GetEphemeralsRequest, GetEphemeralsResponse,
    Request, SetDataRequest, SetDataResponse, Stat,
};
use serde_json::json;
use tree::code::Code;

use crate::copier::create_ancestors;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::reading::read_file;
use crate::session::{Cli, data_json};
use crate::show::{SCREEN_NAMES, base64, format_for_terminal, from_base64, hex_dump, parse_acl, stat_json, stat_text};
use crate::walk::WalkDetail;

/// The create flags of a TTL znode and of a sequential TTL znode.
const TTL_FLAGS: (i32, i32) = (5, 6);
const DATA_TWICE: &str = "too many arguments: give the data either as an argument or with -f";

pub(super) fn show_stat(cli: &Cli, stat: &Stat) {
    cli.print(stat_text(stat), || stat_json(stat));
}

/// Returns the data for `create` or `set`, from the file of `-f` or else from the word after the path. Also returns the
/// remaining words.
async fn data_argument(args: &ParsedArgs) -> Result<(Option<Vec<u8>>, &[String]), CliError> {
    Ok(match (args.value("f").or(args.value("file")), &args.words[1..]) {
        (Some(name), rest) => (Some(read_file(name).await?), rest),
        (None, [data, rest @ ..]) => (Some(data.clone().into_bytes()), rest),
        (None, []) => (None, &[]),
    })
}

pub(super) async fn create(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let ephemeral = args.has("e");
    let sequential = args.has("s");
    let container = args.has("c");
    let ttl_ms = args.duration_ms("t", millis)?;
    if container && (ephemeral || sequential) || ttl_ms.is_some() && (ephemeral || container) {
        return Err("-c cannot be combined with -s, -e or -t, and -t cannot be combined with -e".into());
    }
    let path = cli.path(typed_path)?;
    let (data, rest) = data_argument(args).await?;
    let acl = Some(match rest {
        [] => vec![Acl::open()],
        [acl] => parse_acl(acl)?,
        _ => return Err(DATA_TWICE.into()),
    });
    if args.has("p") {
        create_ancestors(&cli.client, &path).await?;
    }
    let path = Some(path.into());
    let data = data.as_deref();
    let flags = i32::from(ephemeral) + 2 * i32::from(sequential);
    let request = match ttl_ms {
        Some(ttl_ms) => {
            let flags = if sequential { TTL_FLAGS.1 } else { TTL_FLAGS.0 };
            Request::CreateTtl(CreateTtlRequest {
                path,
                data,
                acl,
                flags,
                ttl_ms,
            })
        }
        None if container => Request::CreateContainer(CreateRequest {
            path,
            data,
            acl,
            flags: 4,
        }),
        None => Request::Create(CreateRequest { path, data, acl, flags }),
    };
    let has_stat = !matches!(request, Request::Create(_));
    let reply = cli.write(&request, typed_path, data.map_or(0, <[u8]>::len)).await?;
    let made = match has_stat {
        true => decoded::<Create2Response<'_>>(&reply.record, typed_path).map(|response| response.path),
        false => decoded::<CreateResponse<'_>>(&reply.record, typed_path).map(|response| response.path),
    };
    let made = made.map_err(|error| cli.map_error(error))?;
    let made = cli.strip_chroot(&made);
    cli.report(format_args!("Created {made}"), || json!({ "created": made }));
    Ok(())
}

/// Also accepts zkCli's deprecated form, as in `get /a true`. There, even `false` sets a watch.
fn wants_watch(args: &ParsedArgs) -> Result<bool, CliError> {
    match args.words.get(1).map(String::as_str) {
        None => Ok(args.has("w")),
        Some("true" | "false" | "watch" | "1" | "0") => Ok(true),
        Some(word) => Err(format!("too many arguments: {word:?} follows the path; -w sets a watch").into()),
    }
}

pub(super) async fn get(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let watch = wants_watch(args)?;
    if args.has("n") && args.has("s") {
        return Err("-n prints only the data, and cannot be combined with -s".into());
    }
    let request = Request::GetData(GetDataRequest {
        path: cli.path(typed_path)?.into(),
        watch,
    });
    let reply = cli.read(&request, typed_path).await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, typed_path).map_err(|error| cli.map_error(error))?;
    if cli.as_json {
        let (key, data) = data_json(response.data);
        outln!(
            "{}",
            json!({ "path": typed_path, key: data, "stat": stat_json(&response.stat) })
        );
        return Ok(());
    }
    // Like zkCli, print `null` for a znode without data.
    let data = response.data.unwrap_or(if args.has("n") { b"" } else { b"null" });
    let text = match (args.has("x"), args.has("b")) {
        (true, _) => Some(hex_dump(data)),
        (_, true) => Some(base64(data)),
        _ => cli.is_terminal.then(|| escape(format_for_terminal(data).as_bytes())),
    };
    match text {
        text if args.has("n") => stdout::print(text.as_ref().map_or(data, String::as_bytes))?,
        Some(text) => outln!("{text}"),
        None => print_item(data),
    }
    if args.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

pub(super) async fn set(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let version = args.number("v")?.unwrap_or(-1);
    let path = Some(cli.path(typed_path)?.into());
    let mut data = match data_argument(args).await? {
        (Some(data), []) => data,
        (Some(_), _) => return Err(DATA_TWICE.into()),
        (None, _) => return Err("set needs data: give it after the path, or name a file with -f".into()),
    };
    if args.has("b") {
        // base64(1) wraps its output.
        data.retain(|byte| !byte.is_ascii_whitespace());
        data = str::from_utf8(&data)
            .ok()
            .and_then(from_base64)
            .ok_or("the data is not valid base64")?;
    }
    let request = Request::SetData(SetDataRequest {
        path,
        data: Some(&data),
        version,
    });
    let reply = cli.write(&request, typed_path, data.len()).await?;
    if args.has("s") || cli.as_json {
        show_stat(
            cli,
            &decoded::<SetDataResponse>(&reply.record, typed_path)
                .map_err(|error| cli.map_error(error))?
                .stat,
        );
    }
    Ok(())
}

pub(super) async fn delete(cli: &Cli, typed_path: &str, args: &ParsedArgs) -> Result<(), CliError> {
    let version = args.number("v")?.unwrap_or(-1);
    cli.request(
        &Request::Delete(DeleteRequest {
            path: Some(cli.path(typed_path)?.into()),
            version,
        }),
        typed_path,
    )
    .await
    .map(drop)
}

pub(super) async fn stat(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let stat = cli
        .client
        .exists(&cli.path(typed_path)?, wants_watch(args)?)
        .await
        .map_err(|error| cli.map_error(error))?;
    show_stat(
        cli,
        &stat.ok_or_else(|| CliError::refused(Code::NoNode.to_i32(), typed_path))?,
    );
    Ok(())
}

pub(super) async fn ls(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let watch = wants_watch(args)?;
    let path = cli.path(typed_path)?;
    let found = cli
        .client
        .page_after(&path, "", watch)
        .await
        .map_err(|error| cli.map_error(error))?;
    let (page, stat) = found.ok_or_else(|| CliError::refused(Code::NoNode.to_i32(), typed_path))?;
    if args.has("R") {
        drop(page);
        ls_all(cli, typed_path, watch).await?;
    } else if page.next_after.is_some() && (cli.as_json || !cli.is_terminal) {
        show_pages(cli, &path, page).await?;
    } else {
        show_names(
            cli,
            &page.names,
            page.names.len().max(stat.num_children.unsigned_abs() as usize),
        );
    }
    if args.has("s") {
        show_stat(cli, &stat);
    }
    Ok(())
}

/// Prints the first of `count` names in brackets, as Java prints a list. On a terminal, a long list is truncated.
fn show_names(cli: &Cli, names: &[String], count: usize) {
    let seen = if cli.is_terminal {
        names.len().min(SCREEN_NAMES)
    } else {
        names.len()
    };
    cli.print(format_args!("[{}]", names[..seen].join(", ")), || json!(names));
    if cli.is_terminal && seen < count {
        errln!("… {count} in total; pipe the output to a pager or a file to see them all");
    }
}

/// Prints the list that begins with `page` in the same format, one page at a time.
async fn show_pages(cli: &Cli, path: &str, mut page: Page) -> Result<(), CliError> {
    let separator = if cli.as_json { "," } else { ", " };
    let mut before = "[";
    while !page.names.is_empty() && !stdout::is_pipe_closed() {
        let format = |name: String| if cli.as_json { json!(name).to_string() } else { name };
        let names: Vec<String> = page.names.into_iter().map(format).collect();
        stdout::print_part(format_args!("{before}{}", names.join(separator)));
        drop(names);
        before = separator;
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

/// Prints a znode and its descendants. `watch` applies to the descendants.
async fn ls_all(cli: &Cli, typed_path: &str, watch: bool) -> Result<(), CliError> {
    let location = cli.local_location(&cli.path(typed_path)?, typed_path);
    let mut walk = location.walk(WalkDetail::Names).await?;
    if watch {
        walk = walk.watching();
    }
    let print = |path: &str| cli.print(path, || json!({ "path": path }));
    print(typed_path);
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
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

pub(super) async fn all_children_number(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let request = Request::GetAllChildrenNumber(GetAllChildrenNumberRequest {
        path: cli.path(typed_path)?.into(),
    });
    let reply = cli.read(&request, typed_path).await?;
    let response: GetAllChildrenNumberResponse =
        decoded(&reply.record, typed_path).map_err(|error| cli.map_error(error))?;
    outln!("{}", response.total_number);
    Ok(())
}

pub(super) async fn ephemerals(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.words.first().map_or("/", String::as_str);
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

pub(super) async fn sync(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    cli.client
        .sync(&cli.path(typed_path)?)
        .await
        .map_err(|error| cli.map_error(error))?;
    cli.print("Sync is OK", || json!({ "synced": typed_path }));
    Ok(())
}
