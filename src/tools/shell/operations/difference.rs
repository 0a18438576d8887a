//! `diff`: compares two subtrees, on the same ensemble or on different ones.

use std::cmp::Ordering;

use client::internal::walk::{Visit, Walk, WalkDetail, order};
use futures_lite::future;
use serde_json::json;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::{Cli, ZnodeLocation};
use crate::show::acl_text;

/// The traversal of one of the two subtrees.
struct DiffSide<'p> {
    walk: Walk,
    location: &'p ZnodeLocation,
    next: Option<Visit>,
}

impl<'p> DiffSide<'p> {
    async fn new(location: &'p ZnodeLocation) -> Result<DiffSide<'p>, CliError> {
        let mut side = DiffSide {
            walk: location.walk(WalkDetail::All),
            location,
            next: None,
        };
        side.step().await?;
        Ok(side)
    }

    async fn step(&mut self) -> Result<(), CliError> {
        self.next = self.location.next_node(&mut self.walk).await?;
        Ok(())
    }

    fn take(&mut self) -> Visit {
        self.next.take().expect("the caller checked that this side has a znode")
    }
}

/// Prints one line per difference: `-` for a subtree that is only in the first tree, `+` for one that is only in the
/// second, and `~` for a znode that differs, followed by what differs.
pub(super) async fn diff(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let first = cli.locate(&args.words[0]).await?;
    let second = cli.locate(&args.words[1]).await?;
    let compared = Box::pin(print_differences(cli, &first, &second));
    first.while_responsive(second.while_responsive(compared)).await
}

/// Merges two walks by path. Fails if the subtrees differ, or one of them does not exist.
async fn print_differences(cli: &Cli, first: &ZnodeLocation, second: &ZnodeLocation) -> Result<(), CliError> {
    let _progress = cli.show_progress();
    let mut first = DiffSide::new(first).await?;
    let mut second = DiffSide::new(second).await?;
    let missing = [&first, &second]
        .into_iter()
        .find(|side| side.next.is_none())
        .map(|side| side.location.missing());

    let mut count = 0u64;
    while let Some(ordering) = compare_positions(&first, &second) {
        cli.progress.on_znode();
        match ordering {
            Ordering::Less => {
                print_one_sided(cli, "-", &mut first).await?;
                count += 1;
            }
            Ordering::Greater => {
                print_one_sided(cli, "+", &mut second).await?;
                count += 1;
            }
            Ordering::Equal => {
                let differs = print_if_changed(cli, &mut first, &mut second).await?;
                if differs {
                    count += 1;
                }
            }
        }
    }

    if let Some(error) = missing {
        return Err(error);
    }
    if count > 0 {
        return Err(format!("{count} differences").into());
    }
    Ok(())
}

/// Compares the paths of both sides' next znodes, in the order of a walk. A side whose walk has ended compares as
/// greater, so that the other side's remaining znodes are reported. Returns `None` if both walks have ended.
fn compare_positions(first: &DiffSide<'_>, second: &DiffSide<'_>) -> Option<Ordering> {
    match (&first.next, &second.next) {
        (None, None) => None,
        (Some(_), None) => Some(Ordering::Less),
        (None, Some(_)) => Some(Ordering::Greater),
        (Some(left), Some(right)) => Some(order(&left.path, &right.path)),
    }
}

/// Compares the znode that both sides have, and moves both past it. Returns whether a difference was printed.
async fn print_if_changed(cli: &Cli, first: &mut DiffSide<'_>, second: &mut DiffSide<'_>) -> Result<bool, CliError> {
    let left = first.take();
    let right = second.take();
    let (first_stepped, second_stepped) = future::zip(first.step(), second.step()).await;
    first_stepped?;
    second_stepped?;

    let aspects = differing_aspects(&left, &right);
    if aspects.is_empty() {
        return Ok(false);
    }
    print_changed(cli, &left.path, &aspects);
    Ok(true)
}

/// Prints the root of a subtree that only `side` has, and skips its descendants.
async fn print_one_sided(cli: &Cli, sign: &str, side: &mut DiffSide<'_>) -> Result<(), CliError> {
    let visit = side.take();
    let path = display_path(&visit.path);
    let below = if visit.children.is_empty() {
        ""
    } else if path == "/" {
        "…"
    } else {
        "/…"
    };
    cli.print(
        format_args!("{sign} {path}{below}"),
        || json!({ "change": sign, "path": path }),
    );
    side.walk.skip();
    side.step().await
}

fn display_path(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// Returns the names of the aspects in which two znodes differ. Null data equals empty data.
fn differing_aspects(left: &Visit, right: &Visit) -> Vec<&'static str> {
    let mut aspects = Vec::new();
    if left.data.as_deref().unwrap_or_default() != right.data.as_deref().unwrap_or_default() {
        aspects.push("data");
    }
    if left.acl.iter().map(acl_text).ne(right.acl.iter().map(acl_text)) {
        aspects.push("acl");
    }
    if left.stat.ephemeral_owner != right.stat.ephemeral_owner {
        aspects.push("owner");
    } else if left.kind.zip(right.kind).is_some_and(|(left, right)| left != right) {
        aspects.push("kind");
    }
    aspects
}

fn print_changed(cli: &Cli, path: &str, aspects: &[&str]) {
    let path = display_path(path);
    let json = || json!({ "change": "~", "path": path, "differs": aspects });
    cli.print(format_args!("~ {path}  {}", aspects.join(", ")), json);
}
