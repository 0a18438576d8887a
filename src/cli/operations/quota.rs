//! The `setquota`, `listquota` and `delquota` commands. Quotas are stored as znodes below `/zookeeper/quota`.

use client::core::Failure;
use client::znodes::parent;
use output::errln;
use proto::record::{CreateRequest, Request};
use serde_json::json;
use tree::code::Code;
use tree::quota::{LIMITS, QuotaText, ROOT, STATS};

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::walk::{Walk, WalkDetail};

/// The options for the four limits: soft znode count, soft bytes, hard znode count and hard bytes.
const KINDS: [&str; 4] = ["n", "b", "N", "B"];

/// Parses the four limits, in the order of [`KINDS`]. A limit that is not set is -1.
fn limits(data: &[u8]) -> [i64; 4] {
    let text = QuotaText::parse(data).unwrap_or_default();
    [
        text.count(),
        text.bytes(),
        text.count_hard_limit(),
        text.byte_hard_limit(),
    ]
}

fn text([count, bytes, count_hard, bytes_hard]: [i64; 4]) -> String {
    format!("count={count},bytes={bytes}=;byteHardLimit={bytes_hard};countHardLimit={count_hard}")
}

pub(super) async fn set(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let path = cli.path(typed_path)?;
    let mut wanted = [-1; 4];
    for (kind, limit) in KINDS.iter().zip(&mut wanted) {
        *limit = args.number(kind)?.unwrap_or(-1);
    }
    if !KINDS.iter().any(|kind| args.has(kind)) {
        return Err("specify a limit with -n, -b, -N or -B".into());
    }
    if path.starts_with(ROOT) {
        return Err(format!("cannot set a quota under the path: {ROOT}").into());
    }
    if cli
        .client
        .exists(&path, false)
        .await
        .map_err(|error| cli.map_error(error))?
        .is_none()
    {
        return Err(format!("{typed_path} does not exist.").into());
    }
    check_not_nested(cli, &path, typed_path).await?;
    let node = format!("{ROOT}{path}");
    let limit_path = format!("{node}/{LIMITS}");
    let stat_path = format!("{node}/{STATS}");
    let kept = match cli
        .client
        .get(&limit_path, false)
        .await
        .map_err(|error| cli.map_error(error))?
    {
        Some(kept) => limits(&kept.data),
        None => {
            for (end, _) in node.match_indices('/').skip(3).chain([(node.len(), "")]) {
                create_if_missing(cli, &node[..end], None).await?;
            }
            create_if_missing(cli, &limit_path, Some(&text(wanted))).await?;
            return create_if_missing(cli, &stat_path, Some("count=0,bytes=0")).await;
        }
    };
    let merged = std::array::from_fn(|at| if wanted[at] >= 0 { wanted[at] } else { kept[at] });
    put(cli, &limit_path, &text(merged)).await
}

async fn put(cli: &Cli, path: &str, text: &str) -> Result<(), CliError> {
    cli.client
        .set(path, text.as_bytes(), -1)
        .await
        .map(drop)
        .map_err(|failure| CliError::failed(failure, path))
}

/// Creates a znode unless it already exists.
async fn create_if_missing(cli: &Cli, path: &str, text: Option<&str>) -> Result<(), CliError> {
    let acl = Some(vec![proto::record::Acl::open()]);
    let request = CreateRequest {
        path: Some(path.into()),
        data: text.map(str::as_bytes),
        acl,
        flags: 0,
    };
    match cli.client.request(&Request::Create(request)).await {
        Err(Failure::Code(code)) if code == Code::NodeExists.to_i32() => Ok(()),
        done => done.map(drop).map_err(|failure| CliError::failed(failure, path)),
    }
}

/// Fails if an ancestor or a descendant has a quota, because quotas cannot be nested.
async fn check_not_nested(cli: &Cli, path: &str, typed_path: &str) -> Result<(), CliError> {
    let mut above = parent(path);
    while !above.is_empty() {
        if cli
            .client
            .exists(&format!("{ROOT}{above}/{LIMITS}"), false)
            .await
            .map_err(|error| cli.map_error(error))?
            .is_some()
        {
            return Err(format!(
                "{typed_path} has a parent {} which has a quota",
                cli.strip_chroot(above)
            )
            .into());
        }
        above = parent(above);
    }
    let mut walk = Walk::new(&cli.client, &format!("{ROOT}{path}"), WalkDetail::Names)
        .await
        .map_err(|error| cli.map_error(error))?;
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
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

pub(super) async fn list(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let node = format!("{ROOT}{}", cli.path(typed_path)?);
    errln!("absolute path is {node}/{LIMITS}");
    for (name, what) in [(LIMITS, "quota"), (STATS, "stat")] {
        let Some(found) = cli
            .client
            .get(&format!("{}/{name}", node.trim_end_matches('/')), false)
            .await
            .map_err(|error| cli.map_error(error))?
        else {
            cli.existing(typed_path).await?;
            errln!("quota for {typed_path} does not exist.");
            return Ok(());
        };
        let text = QuotaText::parse(&found.data).unwrap_or_default().to_text();
        let [count, bytes, count_hard, bytes_hard] = limits(&found.data);
        let json = || {
            json!({ "path": typed_path, "kind": what, "count": count, "bytes": bytes,
                "countHardLimit": count_hard, "byteHardLimit": bytes_hard })
        };
        cli.print(format_args!("Output {what} for {typed_path} {text}"), json);
    }
    Ok(())
}

pub(super) async fn delete(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let node = format!("{ROOT}{}", cli.path(typed_path)?.trim_end_matches('/'));
    let limit_path = format!("{node}/{LIMITS}");
    let Some(found) = cli
        .client
        .get(&limit_path, false)
        .await
        .map_err(|error| cli.map_error(error))?
    else {
        cli.existing(typed_path).await?;
        cli.print(
            format_args!("Quota does not exist for {typed_path}"),
            || json!({ "path": typed_path, "quota": null }),
        );
        return Ok(());
    };
    if KINDS.iter().any(|kind| args.has(kind)) {
        let kept = limits(&found.data);
        return put(
            cli,
            &limit_path,
            &text(std::array::from_fn(
                |at| if args.has(KINDS[at]) { -1 } else { kept[at] },
            )),
        )
        .await;
    }
    for name in [LIMITS, STATS] {
        cli.client
            .remove(&format!("{node}/{name}"))
            .await
            .map_err(|error| cli.map_error(error))?;
    }
    // Also remove the ancestors in the quota tree that are now empty.
    let mut above = node.as_str();
    while above != ROOT && cli.client.remove(above).await.is_ok() {
        above = parent(above);
    }
    Ok(())
}
