//! Commands on a single znode, such as `create`, `get`, `set`, `delete`, `ls` and `stat`, and `getEphemerals`.

use std::borrow::Cow;

use client::core::Reply;
use client::znodes::decoded;
use output::stdout::print_item;
use output::{errln, outln};
use proto::record::{
    Acl, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest, GetAllChildrenNumberRequest,
    GetAllChildrenNumberResponse, GetChildren2Response, GetChildrenRequest, GetDataRequest, GetDataResponse,
    GetEphemeralsRequest, GetEphemeralsResponse, Request, SetDataRequest, SetDataResponse, Stat,
};
use serde_json::json;
use tree::code::Code;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::{Cli, data_json};
use crate::show::{SCREEN_NAMES, base64, format_for_terminal, from_base64, hex_dump, parse_acl, stat_json, stat_text};
use crate::walk::{Walk, WalkDetail};

/// The create flags of a TTL znode and of a sequential TTL znode.
const TTL_FLAGS: (i32, i32) = (5, 6);

impl Cli {
    /// Sends a request once. Errors name `shown`, the path as the user typed it.
    pub(super) async fn request(&self, request: &Request<'_>, shown: &str) -> Result<Reply, CliError> {
        self.client.request(request).await.map_err(|failure| CliError::failed(failure, shown))
    }

    /// Sends a read request, and retries it until there is a response.
    pub(super) async fn read(&self, request: &Request<'_>, shown: &str) -> Result<Reply, CliError> {
        let reply = self.client.read(request, shown).await.map_err(|error| self.map_error(error))?;
        reply.ok_or_else(|| CliError::refused(Code::NoNode.to_i32(), shown))
    }
}

fn show_stat(cli: &Cli, stat: &Stat) {
    if cli.as_json { outln!("{}", stat_json(stat)) } else { outln!("{}", stat_text(stat)) }
}

pub(super) async fn create(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let [shown, rest @ ..] = &given.words[..] else { unreachable!("create requires one argument") };
    let (ephemeral, sequential, container) = (given.has("e"), given.has("s"), given.has("c"));
    let ttl_ms: Option<i64> = given.number("t")?;
    if container && (ephemeral || sequential) || ttl_ms.is_some() && (ephemeral || container) {
        return Err("-c cannot be combined with -s, -e or -t, and -t cannot be combined with -e".into());
    }
    let path = Some(cli.path(shown)?.into());
    let data = rest.first().map(|data| data.as_bytes());
    let acl = Some(rest.get(1).map_or_else(|| Ok(vec![Acl::open()]), |text| parse_acl(text))?);
    let flags = i32::from(ephemeral) + 2 * i32::from(sequential);
    let request = match ttl_ms {
        Some(ttl_ms) => {
            let flags = if sequential { TTL_FLAGS.1 } else { TTL_FLAGS.0 };
            Request::CreateTtl(CreateTtlRequest { path, data, acl, flags, ttl_ms })
        }
        None if container => Request::CreateContainer(CreateRequest { path, data, acl, flags: 4 }),
        None => Request::Create(CreateRequest { path, data, acl, flags }),
    };
    let has_stat = !matches!(request, Request::Create(_));
    let reply = cli.request(&request, shown).await?;
    let made = match has_stat {
        true => decoded::<Create2Response<'_>>(&reply.record, shown).map(|response| response.path),
        false => decoded::<CreateResponse<'_>>(&reply.record, shown).map(|response| response.path),
    };
    let made = made.map_err(|error| cli.map_error(error))?;
    if cli.as_json {
        outln!("{}", json!({ "created": cli.strip_chroot(&made) }))
    } else {
        errln!("Created {}", cli.strip_chroot(&made))
    }
    Ok(())
}

pub(super) async fn get(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    // Also accept zkCli's deprecated form, `get path watch`.
    let watch = given.has("w") || given.words.len() > 1;
    let request = Request::GetData(GetDataRequest { path: cli.path(shown)?.into(), watch });
    let reply = cli.read(&request, shown).await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, shown).map_err(|error| cli.map_error(error))?;
    if cli.as_json {
        let (key, data) = data_json(response.data);
        outln!("{}", json!({ "path": shown, key: data, "stat": stat_json(&response.stat) }));
        return Ok(());
    }
    // Like zkCli, print `null` for a znode without data.
    let data = response.data.unwrap_or(b"null");
    if given.has("x") {
        outln!("{}", hex_dump(data));
    } else if given.has("b") {
        outln!("{}", base64(data));
    } else if cli.is_terminal {
        outln!("{}", format_for_terminal(data));
    } else {
        print_item(data);
    }
    if given.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

pub(super) async fn set(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let (shown, data) = (&given.words[0], &given.words[1]);
    let data = match given.has("b") {
        true => Cow::Owned(from_base64(data).ok_or("the data is not valid base64")?),
        false => Cow::Borrowed(data.as_bytes()),
    };
    let version = given.number("v")?.unwrap_or(-1);
    let request = SetDataRequest { path: Some(cli.path(shown)?.into()), data: Some(&data), version };
    let reply = cli.request(&Request::SetData(request), shown).await?;
    if given.has("s") || cli.as_json {
        show_stat(cli, &decoded::<SetDataResponse>(&reply.record, shown).map_err(|error| cli.map_error(error))?.stat);
    }
    Ok(())
}

pub(super) async fn delete(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let version = given.number("v")?.unwrap_or(-1);
    cli.request(&Request::Delete(DeleteRequest { path: Some(cli.path(shown)?.into()), version }), shown).await.map(drop)
}

pub(super) async fn stat(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let stat = cli
        .client
        .exists(&cli.path(shown)?, given.has("w") || given.words.len() > 1)
        .await
        .map_err(|error| cli.map_error(error))?;
    show_stat(cli, &stat.ok_or_else(|| CliError::refused(Code::NoNode.to_i32(), shown))?);
    Ok(())
}

pub(super) async fn ls(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let (shown, watch) = (&given.words[0], given.has("w") || given.words.len() > 1);
    if given.has("R") {
        return ls_all(cli, shown, watch).await;
    }
    let request = Request::GetChildren2(GetChildrenRequest { path: cli.path(shown)?.into(), watch });
    let reply = cli.read(&request, shown).await?;
    let response: GetChildren2Response<'_> = decoded(&reply.record, shown).map_err(|error| cli.map_error(error))?;
    let mut names = response.children;
    names.sort_unstable();
    if cli.as_json {
        outln!("{}", json!(names));
        return Ok(());
    }
    show_names(cli, &names);
    if given.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

/// Prints names in brackets, as Java prints a list. On a terminal, a long list is truncated.
fn show_names(cli: &Cli, names: &[Cow<'_, str>]) {
    let seen = if cli.is_terminal { names.len().min(SCREEN_NAMES) } else { names.len() };
    outln!("[{}]", names[..seen].join(", "));
    if seen < names.len() {
        errln!("… {} in total; pipe the output to a pager or a file to see them all", names.len());
    }
}

async fn ls_all(cli: &Cli, shown: &str, watch: bool) -> Result<(), CliError> {
    let root = cli.path(shown)?;
    let mut walk = Walk::new(&cli.client, &root, WalkDetail::Names).await.map_err(|error| cli.map_error(error))?;
    if watch {
        walk = walk.watching();
    }
    let base = shown.trim_end_matches('/');
    let mut is_there = false;
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
        if !std::mem::replace(&mut is_there, true) {
            outln!("{shown}");
        }
        visit.children.iter().for_each(|name| outln!("{base}{}/{name}", visit.path));
    }
    if is_there { Ok(()) } else { Err(CliError::refused(Code::NoNode.to_i32(), shown)) }
}

pub(super) async fn all_children_number(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let request = Request::GetAllChildrenNumber(GetAllChildrenNumberRequest { path: cli.path(shown)?.into() });
    let reply = cli.read(&request, shown).await?;
    let response: GetAllChildrenNumberResponse = decoded(&reply.record, shown).map_err(|error| cli.map_error(error))?;
    outln!("{}", response.total_number);
    Ok(())
}

pub(super) async fn ephemerals(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = given.words.first().map_or("/", String::as_str);
    let request = Request::GetEphemerals(GetEphemeralsRequest { prefix_path: Some(cli.path(shown)?.into()) });
    let reply = cli.read(&request, shown).await?;
    let response: GetEphemeralsResponse<'_> = decoded(&reply.record, shown).map_err(|error| cli.map_error(error))?;
    let mut names: Vec<Cow<'_, str>> = response.ephemerals.iter().map(|path| cli.strip_chroot(path).into()).collect();
    names.sort_unstable();
    if cli.as_json {
        outln!("{}", json!(names))
    } else {
        show_names(cli, &names)
    }
    Ok(())
}

pub(super) async fn sync(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    cli.client.sync(&cli.path(shown)?).await.map_err(|error| cli.map_error(error))?;
    outln!("Sync is OK");
    Ok(())
}
