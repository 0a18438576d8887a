//! Commands on a single znode, such as `create`, `get`, `set`, `delete`, `ls` and `stat`, and `getEphemerals`.

use client::CreateMode;
use client::internal::{Page, decoded};
use output::stdout::{self, print_item, print_json};
use output::terminal::{escape, json_line};
use output::{errln, outln};
use proto::record::{
    Acl, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest, GetAllChildrenNumberRequest,
    GetAllChildrenNumberResponse, GetDataRequest, GetDataResponse, GetEphemeralsRequest, GetEphemeralsResponse,
    Request, SetDataRequest, SetDataResponse, Stat,
};
use serde_json::json;
use time_format::duration::millis;

use crate::copier::create_ancestors;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::reading::read_file;
use crate::records::TTL_FLAGS;
use crate::session::{Cli, data_json};
use crate::show::{
    SCREEN_BYTES, SCREEN_NAMES, base64, format_for_terminal, from_base64, hex_dump, one_line, parse_acl, stat_json,
    stat_text,
};
use crate::walk::WalkDetail;

/// The create flags of a sequential TTL znode.
const SEQUENTIAL_TTL_FLAGS: i32 = 6;
const DATA_TWICE: &str = "too many arguments: give the data either as an argument or with -f";

/// Prints a stat with one field per line, or as JSON.
pub(super) fn show_stat(cli: &Cli, stat: &Stat) {
    cli.print_text(stat_text(stat), || stat_json(stat));
}

/// The data for `create` or `set`, and the words that follow it.
struct DataArgument<'a> {
    data: Option<Vec<u8>>,
    rest: &'a [String],
}

/// Reads the data for `create` or `set` from the file of `-f`, or else from the word after the path.
async fn data_argument(args: &ParsedArgs) -> Result<DataArgument<'_>, CliError> {
    let after_path = &args.words[1..];
    if let Some(name) = args.value("f").or(args.value("file")) {
        let data = read_file(name).await?;
        return Ok(DataArgument {
            data: Some(data),
            rest: after_path,
        });
    }
    match after_path {
        [data, rest @ ..] => Ok(DataArgument {
            data: Some(data.clone().into_bytes()),
            rest,
        }),
        [] => Ok(DataArgument { data: None, rest: &[] }),
    }
}

/// The kind of znode that the options of `create` select.
#[derive(Clone, Copy)]
enum NewZnode {
    Plain(CreateMode),
    Container,
    Ttl { flags: i32, ttl_ms: i64 },
}

impl NewZnode {
    fn from_options(args: &ParsedArgs) -> Result<NewZnode, CliError> {
        let is_ephemeral = args.has("e");
        let is_sequential = args.has("s");
        let is_container = args.has("c");
        let ttl_ms = args.duration_ms("t", millis)?;

        let is_invalid_container = is_container && (is_ephemeral || is_sequential);
        let is_invalid_ttl = ttl_ms.is_some() && (is_ephemeral || is_container);
        if is_invalid_container || is_invalid_ttl {
            return Err("-c cannot be combined with -s, -e or -t, and -t cannot be combined with -e".into());
        }

        if let Some(ttl_ms) = ttl_ms {
            let flags = if is_sequential { SEQUENTIAL_TTL_FLAGS } else { TTL_FLAGS };
            return Ok(NewZnode::Ttl { flags, ttl_ms });
        }
        if is_container {
            return Ok(NewZnode::Container);
        }

        let mode = match (is_ephemeral, is_sequential) {
            (false, false) => CreateMode::Persistent,
            (false, true) => CreateMode::PersistentSequential,
            (true, false) => CreateMode::Ephemeral,
            (true, true) => CreateMode::EphemeralSequential,
        };
        Ok(NewZnode::Plain(mode))
    }

    fn request<'a>(self, path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl<'a>>) -> Request<'a> {
        let path = Some(path.into());
        let acl = Some(acl);
        match self {
            NewZnode::Plain(mode) => {
                let flags = mode as i32;
                Request::Create(CreateRequest { path, data, acl, flags })
            }
            NewZnode::Container => {
                let flags = CreateMode::Container as i32;
                Request::CreateContainer(CreateRequest { path, data, acl, flags })
            }
            NewZnode::Ttl { flags, ttl_ms } => Request::CreateTtl(CreateTtlRequest {
                path,
                data,
                acl,
                flags,
                ttl_ms,
            }),
        }
    }
}

/// Runs `create`, and reports the path of the new znode, which includes any sequence number.
pub(super) async fn create(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let kind = NewZnode::from_options(args)?;
    let path = cli.path(typed_path)?;
    let DataArgument { data, rest } = data_argument(args).await?;
    let acl = match rest {
        [] => vec![Acl::open()],
        [acl] => parse_acl(acl)?,
        _ => return Err(DATA_TWICE.into()),
    };

    if args.has("p") {
        create_ancestors(&cli.client, &path).await?;
    }
    let request = kind.request(&path, data.as_deref(), acl);
    let data_len = data.as_ref().map_or(0, Vec::len);
    let reply = cli.write(&request, typed_path, data_len).await?;

    let created = if matches!(kind, NewZnode::Plain(_)) {
        decoded::<CreateResponse<'_>>(&reply.record, typed_path).map(|response| response.path)
    } else {
        decoded::<Create2Response<'_>>(&reply.record, typed_path).map(|response| response.path)
    };
    let created = created.map_err(|error| cli.map_error(error))?;
    let created = cli.strip_chroot(&created);
    cli.report(format_args!("Created {created}"), || json!({ "created": created }));
    Ok(())
}

/// Returns whether a read should set a watch: with `-w`, or in zkCli's deprecated form, as in `get /a true`. There,
/// even `false` sets a watch.
fn wants_watch(args: &ParsedArgs) -> Result<bool, CliError> {
    match args.words.get(1).map(String::as_str) {
        None => Ok(args.has("w")),
        Some("true" | "false" | "watch" | "1" | "0") => Ok(true),
        Some(word) => Err(format!("too many arguments: {word:?} follows the path; -w sets a watch").into()),
    }
}

/// Runs `get`, which prints a znode's data. On a terminal, it is escaped.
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

/// Runs `set`, which replaces a znode's data. It prints the new stat only with `-s` or `--json`.
pub(super) async fn set(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let version = args.version()?;
    let path = Some(cli.path(typed_path)?.into());
    let DataArgument { data, rest } = data_argument(args).await?;
    let Some(mut data) = data else {
        return Err("set needs data: give it after the path, or name a file with -f".into());
    };
    if !rest.is_empty() {
        return Err(DATA_TWICE.into());
    }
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
        let response: SetDataResponse = decoded(&reply.record, typed_path).map_err(|error| cli.map_error(error))?;
        show_stat(cli, &response.stat);
    }
    Ok(())
}

/// Deletes the znode at `typed_path`, which must have no children, and the version of `-v` if that is given.
pub(super) async fn delete(cli: &Cli, typed_path: &str, args: &ParsedArgs) -> Result<(), CliError> {
    let version = args.version()?;
    let path = Some(cli.path(typed_path)?.into());
    let request = Request::Delete(DeleteRequest { path, version });
    cli.request(&request, typed_path).await?;
    Ok(())
}

/// Runs `stat`, which prints a znode's metadata.
pub(super) async fn stat(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let path = cli.path(typed_path)?;
    let watch = wants_watch(args)?;

    let found = cli
        .client
        .exists(&path, watch)
        .await
        .map_err(|error| cli.map_error(error))?;
    let stat = found.ok_or_else(|| CliError::no_node(typed_path))?;
    show_stat(cli, &stat);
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
    if args.has("R") {
        drop(page);
        ls_all(cli, typed_path, watch).await?;
    } else if page.next_after.is_some() && !cli.shortens_output {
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
fn show_names(cli: &Cli, names: &[String], count: usize) {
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
        let format = |name: String| {
            if cli.as_json {
                json_line(&json!(name))
            } else {
                one_line(&name).into_owned()
            }
        };
        let names: Vec<String> = page.names.into_iter().map(format).collect();
        stdout::print_part(format_args!("{prefix}{}", names.join(separator)));
        drop(names);
        prefix = separator;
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
    let mut walk = location.walk(WalkDetail::Names).await?;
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

/// Runs `getAllChildrenNumber`, which prints the number of a znode's descendants.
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

/// Runs `sync`, which waits until the server has caught up with its leader.
pub(super) async fn sync(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    cli.client
        .sync(&cli.path(typed_path)?)
        .await
        .map_err(|error| cli.map_error(error))?;
    cli.print("Sync is OK", || json!({ "synced": typed_path }));
    Ok(())
}
