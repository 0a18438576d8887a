//! The commands that send one request for one znode, such as `create`, `get`, `set` and `delete`.
//!
//! Building the request is separate from printing the reply, so that the lines of a script can overlap.

use client::internal::{Page, Reply, decoded, short_first_page};
use client::path::parent;
use client::{ClientError, CreateMode};
use output::outln;
use proto::record::{
    Acl, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest, ExistsRequest,
    ExistsResponse, GetAclRequest, GetAllChildrenNumberRequest, GetAllChildrenNumberResponse, GetChildrenRequest,
    GetDataRequest, NO_WATCH, Request, SetAclRequest, SetAclResponse, SetDataRequest, SetDataResponse, SyncRequest,
};
use serde_json::json;
use time_format::duration::millis;

use super::access::{parse_owned_acl, show_acl};
use super::nodes::{show_data, show_names, show_stat, wants_watch};
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::parents::create_parents;
use crate::reading::read_file;
use crate::records::TTL_FLAGS;
use crate::session::Cli;
use crate::show::from_base64;

/// The create flags of a sequential TTL znode.
const SEQUENTIAL_TTL_FLAGS: i32 = 6;
const DATA_TWICE: &str = "too many arguments: give the data either as an argument or with -f";

/// A command whose arguments are valid.
pub(crate) struct SimpleCommand {
    args: ParsedArgs,
    /// The absolute path.
    path: String,
    operation: Operation,
}

enum Operation {
    Create {
        kind: NewZnode,
        data: Option<Vec<u8>>,
        acl: Vec<Acl<'static>>,
    },
    Set {
        data: Vec<u8>,
        version: i32,
    },
    SetAcl {
        acl: Vec<Acl<'static>>,
        version: i32,
    },
    Delete {
        version: i32,
    },
    Get {
        watch: bool,
    },
    Stat {
        watch: bool,
    },
    GetAcl,
    CountDescendants,
    Sync,
    /// Reads the first page of children. Only a script does that, and runs the whole `ls` if there are more.
    List,
}

/// Whether a reply was enough for a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shown {
    Everything,
    /// The command must be run by itself, because it needs further requests.
    Nothing,
}

/// Runs the simple command `name`.
pub(super) async fn run(cli: &Cli, name: &str, args: &ParsedArgs) -> Result<(), CliError> {
    let command = SimpleCommand::prepare(cli, name, args.clone()).await?;
    if args.has("p") {
        create_parents(&cli.client, parent(&command.path)).await?;
    }

    let typed_path = command.typed_path();
    let request = command.request();
    let reply = if command.is_write() {
        cli.write(&request, typed_path, command.data_len()).await?
    } else {
        let found = cli.client.read(&request, typed_path).await;
        let found = found.map_err(|error| CliError::about(error, typed_path))?;
        found.ok_or_else(|| CliError::no_node(typed_path))?
    };
    command.show(cli, &reply)?;
    Ok(())
}

impl SimpleCommand {
    /// Returns the command if it may overlap with others: it is simple and valid, reads no file and sets no watch.
    pub(super) async fn overlapping(cli: &Cli, name: &str, args: ParsedArgs) -> Option<SimpleCommand> {
        let is_plain = match name {
            "create" | "set" => !args.has("p") && !args.has("f") && !args.has("file"),
            "get" | "stat" => wants_watch(&args) == Ok(false),
            "ls" => wants_watch(&args) == Ok(false) && !args.has("R") && !args.has("s"),
            "setAcl" => !args.has("R"),
            "delete" | "getAcl" | "getAllChildrenNumber" | "sync" => true,
            _ => false,
        };
        if !is_plain || args.has("help") {
            return None;
        }
        SimpleCommand::prepare(cli, name, args).await.ok()
    }

    /// Returns the path as the user typed it.
    pub(crate) fn typed_path(&self) -> &str {
        &self.args.words[0]
    }

    /// Returns whether the command changes a znode.
    pub(crate) fn is_write(&self) -> bool {
        matches!(
            self.operation,
            Operation::Create { .. } | Operation::Set { .. } | Operation::SetAcl { .. } | Operation::Delete { .. }
        )
    }

    /// Returns whether [`show`](SimpleCommand::show) can return [`Shown::Nothing`].
    pub(crate) fn may_need_more(&self) -> bool {
        matches!(self.operation, Operation::List)
    }

    /// Returns whether the command prints nothing if it succeeds.
    pub(crate) fn is_silent(&self, cli: &Cli) -> bool {
        match self.operation {
            Operation::Set { .. } => !self.args.has("s") && !cli.as_json,
            Operation::SetAcl { .. } => !self.args.has("s"),
            Operation::Delete { .. } => true,
            _ => false,
        }
    }

    /// Returns whether the command prints on standard output if it succeeds.
    pub(crate) fn prints_result(&self, cli: &Cli) -> bool {
        match self.operation {
            Operation::Create { .. } => cli.as_json,
            _ => !self.is_silent(cli),
        }
    }

    /// Returns the length of the data that the command writes.
    pub(crate) fn data_len(&self) -> usize {
        match &self.operation {
            Operation::Create { data: Some(data), .. } | Operation::Set { data, .. } => data.len(),
            _ => 0,
        }
    }

    /// Returns the command's request.
    pub(crate) fn request(&self) -> Request<'_> {
        let path = self.path.as_str().into();
        match self.operation {
            Operation::Create {
                kind,
                ref data,
                ref acl,
            } => kind.request(&self.path, data.as_deref(), acl.clone()),
            Operation::Set { ref data, version } => Request::SetData(SetDataRequest {
                path: Some(path),
                data: Some(data),
                version,
            }),
            Operation::SetAcl { ref acl, version } => Request::SetAcl(SetAclRequest {
                path: Some(path),
                acl: Some(acl.clone()),
                version,
            }),
            Operation::Delete { version } => Request::Delete(DeleteRequest {
                path: Some(path),
                version,
            }),
            Operation::Get { watch } => Request::GetData(GetDataRequest { path, watch }),
            Operation::Stat { watch } => Request::Exists(ExistsRequest { path, watch }),
            Operation::GetAcl => Request::GetAcl(GetAclRequest { path }),
            Operation::CountDescendants => Request::GetAllChildrenNumber(GetAllChildrenNumberRequest { path }),
            Operation::Sync => Request::Sync(SyncRequest { path: Some(path) }),
            Operation::List => Request::GetChildren(GetChildrenRequest { path, watch: NO_WATCH }),
        }
    }

    /// Returns the bytes that follow the request's record.
    pub(crate) fn suffix(&self) -> Vec<u8> {
        match self.operation {
            Operation::List => short_first_page(),
            _ => Vec::new(),
        }
    }

    /// Prints the reply to the command's request.
    pub(crate) fn show(&self, cli: &Cli, reply: &Reply) -> Result<Shown, CliError> {
        let path = self.typed_path();
        let record = &reply.record;
        let invalid = |error| CliError::about(error, path);
        match self.operation {
            Operation::Create { kind, .. } => {
                let created = kind.created_path(record, path).map_err(invalid)?;
                let created = cli.strip_chroot(&created);
                cli.report(format_args!("Created {created}"), || json!({ "created": created }));
            }
            Operation::Set { .. } | Operation::SetAcl { .. } if self.is_silent(cli) => {}
            Operation::Set { .. } => show_stat(cli, &decoded::<SetDataResponse>(record, path).map_err(invalid)?.stat),
            Operation::SetAcl { .. } => show_stat(cli, &decoded::<SetAclResponse>(record, path).map_err(invalid)?.stat),
            Operation::Delete { .. } => {}
            Operation::Get { .. } => show_data(cli, &self.args, &decoded(record, path).map_err(invalid)?)?,
            Operation::Stat { .. } => show_stat(cli, &decoded::<ExistsResponse>(record, path).map_err(invalid)?.stat),
            Operation::GetAcl => show_acl(cli, &self.args, &decoded(record, path).map_err(invalid)?),
            Operation::CountDescendants => {
                let response: GetAllChildrenNumberResponse = decoded(record, path).map_err(invalid)?;
                outln!("{}", response.total_number);
            }
            Operation::Sync => cli.print("Sync is OK", || json!({ "synced": path })),
            Operation::List => {
                let page = Page::decode_first(record, path).map_err(invalid)?;
                if page.next_after.is_some() {
                    return Ok(Shown::Nothing);
                }
                show_names(cli, &page.names, page.names.len());
            }
        }
        Ok(Shown::Everything)
    }

    /// Checks the arguments, and reads the file that they name.
    async fn prepare(cli: &Cli, name: &str, args: ParsedArgs) -> Result<SimpleCommand, CliError> {
        let path = cli.path(&args.words[0])?;
        let operation = match name {
            "create" => create_operation(&args).await?,
            "set" => set_operation(&args).await?,
            "setAcl" => Operation::SetAcl {
                acl: parse_owned_acl(&args.words[1])?,
                version: args.version()?,
            },
            "delete" => Operation::Delete {
                version: args.version()?,
            },
            "get" if args.has("n") && args.has("s") => {
                return Err("-n prints only the data, and cannot be combined with -s".into());
            }
            "get" => Operation::Get {
                watch: wants_watch(&args)?,
            },
            "stat" => Operation::Stat {
                watch: wants_watch(&args)?,
            },
            "getAcl" => Operation::GetAcl,
            "getAllChildrenNumber" => Operation::CountDescendants,
            "sync" => Operation::Sync,
            "ls" => Operation::List,
            _ => unreachable!("{name} is not a simple command"),
        };
        Ok(SimpleCommand { args, path, operation })
    }
}

async fn create_operation(args: &ParsedArgs) -> Result<Operation, CliError> {
    let kind = NewZnode::from_options(args)?;
    let DataArgument { data, rest } = data_argument(args).await?;
    let acl = match rest {
        [] => vec![Acl::open()],
        [acl] => parse_owned_acl(acl)?,
        _ => return Err(DATA_TWICE.into()),
    };
    Ok(Operation::Create { kind, data, acl })
}

async fn set_operation(args: &ParsedArgs) -> Result<Operation, CliError> {
    let version = args.version()?;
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
    Ok(Operation::Set { data, version })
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

    /// Decodes the absolute path of the new znode, which includes any sequence number.
    fn created_path(self, record: &[u8], typed_path: &str) -> Result<String, ClientError> {
        let path = match self {
            NewZnode::Plain(_) => decoded::<CreateResponse<'_>>(record, typed_path)?.path,
            NewZnode::Container | NewZnode::Ttl { .. } => decoded::<Create2Response<'_>>(record, typed_path)?.path,
        };
        Ok(path.into_owned())
    }
}
