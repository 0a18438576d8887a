//! The `setquota`, `listquota` and `delquota` commands. Quotas are stored as znodes below `/zookeeper/quota`.

use std::fmt;

use client::internal::Failure;
use client::internal::walk::{Walk, WalkDetail};
use client::path::parent;
use client::{Client, CreateMode};
use output::errln;
use proto::record::{ANY_VERSION, CreateRequest, Request};
use serde_json::json;
use tree::code::Code;
use tree::quota::{LIMITS, QuotaText, ROOT, STATS};

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::parents::creator_of;
use crate::session::Cli;

/// The options that select a limit.
const LIMIT_OPTIONS: [&str; 4] = ["n", "b", "N", "B"];
/// The value of a limit that is not set.
const UNLIMITED: i64 = -1;

/// The soft and hard limits of a quota.
#[derive(Clone, Copy)]
struct Limits {
    count: i64,
    bytes: i64,
    count_hard: i64,
    bytes_hard: i64,
}

impl Limits {
    /// Parses the data of a quota's znode.
    fn parse(data: &[u8]) -> Limits {
        let text = QuotaText::parse(data).unwrap_or_default();
        Limits {
            count: text.count(),
            bytes: text.bytes(),
            count_hard: text.count_hard_limit(),
            bytes_hard: text.byte_hard_limit(),
        }
    }

    /// Reads the values of the options of `setquota`.
    fn from_options(args: &ParsedArgs) -> Result<Limits, CliError> {
        Ok(Limits {
            count: args.number("n")?.unwrap_or(UNLIMITED),
            bytes: args.number("b")?.unwrap_or(UNLIMITED),
            count_hard: args.number("N")?.unwrap_or(UNLIMITED),
            bytes_hard: args.number("B")?.unwrap_or(UNLIMITED),
        })
    }

    /// Returns these limits, with those that are not set taken from `stored`.
    fn or(self, stored: Limits) -> Limits {
        let choose = |new: i64, old: i64| if new >= 0 { new } else { old };
        Limits {
            count: choose(self.count, stored.count),
            bytes: choose(self.bytes, stored.bytes),
            count_hard: choose(self.count_hard, stored.count_hard),
            bytes_hard: choose(self.bytes_hard, stored.bytes_hard),
        }
    }

    /// Returns these limits without those that the options of `delquota` select.
    fn without_selected(self, args: &ParsedArgs) -> Limits {
        let unless = |option: &str, limit: i64| if args.has(option) { UNLIMITED } else { limit };
        Limits {
            count: unless("n", self.count),
            bytes: unless("b", self.bytes),
            count_hard: unless("N", self.count_hard),
            bytes_hard: unless("B", self.bytes_hard),
        }
    }
}

/// Formats the limits as the data of a quota's znode.
impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limits {
            count,
            bytes,
            count_hard,
            bytes_hard,
        } = self;
        write!(
            f,
            "count={count},bytes={bytes}=;byteHardLimit={bytes_hard};countHardLimit={count_hard}"
        )
    }
}

fn selects_a_limit(args: &ParsedArgs) -> bool {
    LIMIT_OPTIONS.iter().any(|option| args.has(option))
}

/// Runs `setquota`, which creates a quota, or changes the given limits of an existing one.
pub(super) async fn set(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let path = cli.path(typed_path)?;
    let limits = Limits::from_options(args)?;
    if !selects_a_limit(args) {
        return Err("specify a limit with -n, -b, -N or -B".into());
    }
    if path.starts_with(ROOT) {
        return Err(format!("cannot set a quota under the path: {ROOT}").into());
    }
    if cli.stat(&path).await?.is_none() {
        return Err(format!("{typed_path} does not exist.").into());
    }
    check_not_nested(cli, &path, typed_path).await?;

    let node = format!("{ROOT}{path}");
    let limit_path = format!("{node}/{LIMITS}");
    match cli.get(&limit_path).await? {
        Some(stored) => store_limits(cli, &limit_path, limits.or(Limits::parse(&stored.data))).await,
        None => create_quota(cli, &node, limits).await,
    }
}

/// Creates `node` in the quota tree, with its missing ancestors, its limits and its statistics. In a protected part of
/// that tree, they are all protected.
async fn create_quota(cli: &Cli, node: &str, limits: Limits) -> Result<(), CliError> {
    let limit_path = format!("{node}/{LIMITS}");
    let creator = creator_of(&cli.client, &limit_path).await?;
    let slashes = node.match_indices('/').map(|(index, _)| index);
    for end in slashes.filter(|index| *index > ROOT.len()) {
        create_if_missing(&creator, &node[..end], None).await?;
    }
    create_if_missing(&creator, node, None).await?;
    create_if_missing(&creator, &limit_path, Some(&limits.to_string())).await?;
    create_if_missing(&creator, &format!("{node}/{STATS}"), Some("count=0,bytes=0")).await
}

async fn store_limits(cli: &Cli, path: &str, limits: Limits) -> Result<(), CliError> {
    match cli.client.set(path, limits.to_string().as_bytes(), ANY_VERSION).await {
        Ok(_) => Ok(()),
        Err(failure) => Err(CliError::failed(failure, path)),
    }
}

/// Creates a znode unless it already exists.
async fn create_if_missing(creator: &Client, path: &str, text: Option<&str>) -> Result<(), CliError> {
    let acl = Some(creator.default_acl());
    let request = CreateRequest {
        path: Some(path.into()),
        data: text.map(str::as_bytes),
        acl,
        flags: CreateMode::Persistent as i32,
    };
    match creator.request(&Request::Create(request)).await {
        Err(Failure::Code(code)) if code == Code::NodeExists => Ok(()),
        Err(failure) => Err(CliError::failed(failure, path)),
        Ok(_) => Ok(()),
    }
}

/// Fails if an ancestor or a descendant has a quota, because quotas cannot be nested.
async fn check_not_nested(cli: &Cli, path: &str, typed_path: &str) -> Result<(), CliError> {
    let mut ancestor = parent(path);
    while !ancestor.is_empty() {
        let limit_path = format!("{ROOT}{ancestor}/{LIMITS}");
        if cli.stat(&limit_path).await?.is_some() {
            return Err(format!(
                "{typed_path} has a parent {} which has a quota",
                cli.strip_chroot(ancestor)
            )
            .into());
        }
        ancestor = parent(ancestor);
    }

    let mut walk = Walk::new(&cli.client, &format!("{ROOT}{path}"), WalkDetail::Names);
    while let Some(visit) = cli.next_node(&mut walk).await? {
        if !visit.path.is_empty() && visit.children.iter().any(|name| name == LIMITS) {
            let child = format!("{path}{}", visit.path);
            return Err(format!(
                "{typed_path} has a child {} which has a quota",
                cli.strip_chroot(&child)
            )
            .into());
        }
    }
    Ok(())
}

/// Runs `listquota`, which prints a quota's limits and then its current usage.
pub(super) async fn list(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let node = format!("{ROOT}{}", cli.path(typed_path)?);
    errln!("absolute path is {node}/{LIMITS}");

    for (name, kind) in [(LIMITS, "quota"), (STATS, "stat")] {
        let path = format!("{}/{name}", node.trim_end_matches('/'));
        let Some(found) = cli.get(&path).await? else {
            // A missing znode is an error, unlike a missing quota.
            cli.existing(typed_path).await?;
            errln!("quota for {typed_path} does not exist.");
            return Ok(());
        };
        let text = QuotaText::parse(&found.data).unwrap_or_default().to_text();
        let Limits {
            count,
            bytes,
            count_hard,
            bytes_hard,
        } = Limits::parse(&found.data);
        let json = || {
            json!({ "path": typed_path, "kind": kind, "count": count, "bytes": bytes,
                "countHardLimit": count_hard, "byteHardLimit": bytes_hard })
        };
        cli.print(format_args!("Output {kind} for {typed_path} {text}"), json);
    }
    Ok(())
}

/// Runs `delquota`, which removes the selected limits, or the whole quota if none is selected.
pub(super) async fn delete(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let node = format!("{ROOT}{}", cli.path(typed_path)?.trim_end_matches('/'));
    let limit_path = format!("{node}/{LIMITS}");
    let Some(found) = cli.get(&limit_path).await? else {
        // A missing znode is an error, unlike a missing quota.
        cli.existing(typed_path).await?;
        cli.print(
            format_args!("Quota does not exist for {typed_path}"),
            || json!({ "path": typed_path, "quota": null }),
        );
        return Ok(());
    };

    if selects_a_limit(args) {
        let remaining = Limits::parse(&found.data).without_selected(args);
        return store_limits(cli, &limit_path, remaining).await;
    }

    for name in [LIMITS, STATS] {
        cli.client
            .remove(&format!("{node}/{name}"))
            .await
            .map_err(|error| cli.map_error(error))?;
    }

    // Also remove the ancestors in the quota tree that are now empty.
    let mut ancestor = node.as_str();
    while ancestor != ROOT {
        let removed = cli.client.remove(ancestor).await;
        if removed.is_err() {
            break;
        }
        ancestor = parent(ancestor);
    }
    Ok(())
}
