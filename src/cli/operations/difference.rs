//! `diff`: compares two subtrees, on the same ensemble or on different ones.

use std::cmp::Ordering;

use serde_json::json;

use super::transfer::order;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::{Cli, ZnodeLocation};
use crate::show::acl_text;
use crate::walk::{Visit, Walk, WalkDetail};

/// The traversal of one of the two subtrees.
struct DiffSide<'p> {
    walk: Walk,
    location: &'p ZnodeLocation,
    next: Option<Visit>,
}

impl<'p> DiffSide<'p> {
    async fn new(location: &'p ZnodeLocation) -> Result<DiffSide<'p>, CliError> {
        let mut side = DiffSide {
            walk: location.walk(WalkDetail::All).await?,
            location,
            next: None,
        };
        side.step().await?;
        Ok(side)
    }

    async fn step(&mut self) -> Result<(), CliError> {
        self.next = self
            .walk
            .next_node()
            .await
            .map_err(|error| self.location.map_error(error))?;
        Ok(())
    }
}

/// Prints one line per difference: `-` for a subtree that is only in the first tree, `+` for one that is only in the
/// second, and `~` for a znode that differs, followed by what differs.
pub(super) async fn diff(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let first = cli.locate(&args.words[0]).await?;
    let second = cli.locate(&args.words[1]).await?;
    first
        .while_responsive(second.while_responsive(Box::pin(print_differences(cli, &first, &second))))
        .await
}

async fn print_differences(cli: &Cli, first: &ZnodeLocation, second: &ZnodeLocation) -> Result<(), CliError> {
    let mut first = DiffSide::new(first).await?;
    let mut second = DiffSide::new(second).await?;
    let missing = [&first, &second]
        .into_iter()
        .find(|side| side.next.is_none())
        .map(|side| side.location.missing());
    let mut count = 0u64;
    loop {
        let ordering = match (&first.next, &second.next) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(a), Some(b)) => order(&a.path, &b.path),
        };
        let differs = match ordering {
            Ordering::Less => print_one_sided(cli, "-", &mut first).await.map(|()| true)?,
            Ordering::Greater => print_one_sided(cli, "+", &mut second).await.map(|()| true)?,
            Ordering::Equal => {
                let both = first.next.take().zip(second.next.take());
                first.step().await?;
                second.step().await?;
                both.is_some_and(|(a, b)| print_if_different(cli, &a, &b))
            }
        };
        count += u64::from(differs);
    }
    missing
        .or_else(|| (count > 0).then(|| format!("{count} differences").into()))
        .map_or(Ok(()), Err)
}

async fn print_one_sided(cli: &Cli, sign: &str, side: &mut DiffSide<'_>) -> Result<(), CliError> {
    let visit = side.next.take().expect("the caller checked that this side has a znode");
    let path = display_path(&visit.path);
    let below = if visit.children.is_empty() { "" } else { "/…" };
    let below = if path == "/" {
        below.trim_start_matches('/')
    } else {
        below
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

/// Returns whether the znodes differ.
fn print_if_different(cli: &Cli, a: &Visit, b: &Visit) -> bool {
    let differs = [
        (
            "data",
            a.data.as_deref().unwrap_or_default() != b.data.as_deref().unwrap_or_default(),
        ),
        ("acl", !a.acl.iter().map(acl_text).eq(b.acl.iter().map(acl_text))),
        ("owner", a.stat.ephemeral_owner != b.stat.ephemeral_owner),
    ];
    let what: Vec<&str> = differs
        .into_iter()
        .filter_map(|(what, differs)| differs.then_some(what))
        .collect();
    if !what.is_empty() {
        let path = display_path(&a.path);
        let json = || json!({ "change": "~", "path": path, "differs": what });
        cli.print(format_args!("~ {path}  {}", what.join(", ")), json);
    }
    !what.is_empty()
}
