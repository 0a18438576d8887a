//! `diff`: compares two subtrees, on the same ensemble or on different ones.

use std::cmp::Ordering;

use output::outln;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::{Cli, ZnodeLocation};
use crate::show::acl_text;
use crate::transfer::order;
use crate::walk::{Visit, Walk, WalkDetail};

/// The traversal of one of the two subtrees.
struct DiffSide<'p> {
    walk: Walk,
    place: &'p ZnodeLocation,
    next: Option<Visit>,
}

impl<'p> DiffSide<'p> {
    async fn new(place: &'p ZnodeLocation) -> Result<DiffSide<'p>, CliError> {
        let walk = Walk::new(&place.client, &place.path, WalkDetail::All).await;
        let walk = walk.map_err(|error| place.map_error(error))?;
        let mut side = DiffSide { walk, place, next: None };
        side.step().await?;
        Ok(side)
    }

    async fn step(&mut self) -> Result<(), CliError> {
        self.next = self.walk.next_node().await.map_err(|error| self.place.map_error(error))?;
        Ok(())
    }
}

/// Prints one line per difference: `-` for a subtree that is only in the first tree, `+` for one that is only in the
/// second, and `~` for a znode that differs, followed by what differs.
pub(super) async fn diff(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let (one, other) = (cli.locate(&given.words[0]).await?, cli.locate(&given.words[1]).await?);
    one.while_responsive(other.while_responsive(Box::pin(print_differences(&one, &other)))).await
}

async fn print_differences(one: &ZnodeLocation, other: &ZnodeLocation) -> Result<(), CliError> {
    let (mut one, mut other) = (DiffSide::new(one).await?, DiffSide::new(other).await?);
    if one.next.is_none() && other.next.is_none() {
        return Err(one.place.missing());
    }
    let mut count = 0u64;
    loop {
        let way = match (&one.next, &other.next) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(a), Some(b)) => order(&a.path, &b.path),
        };
        let line = match way {
            Ordering::Less => report_one_sided("-", &mut one).await?,
            Ordering::Greater => report_one_sided("+", &mut other).await?,
            Ordering::Equal => {
                let both = one.next.take().zip(other.next.take()).and_then(|(a, b)| compare(&a, &b));
                one.step().await?;
                other.step().await?;
                both
            }
        };
        if let Some(line) = line {
            outln!("{line}");
            count += 1;
        }
    }
    if count == 0 { Ok(()) } else { Err(format!("{count} differences").into()) }
}

async fn report_one_sided(sign: &str, side: &mut DiffSide<'_>) -> Result<Option<String>, CliError> {
    let visit = side.next.take().expect("the caller checked that this side has a znode");
    side.walk.skip();
    side.step().await?;
    let below = if visit.children.is_empty() { "" } else { "/…" };
    Ok(Some(format!("{sign} {}{below}", display_path(&visit.path))))
}

fn display_path(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

fn compare(a: &Visit, b: &Visit) -> Option<String> {
    let is_kind_same = a.stat.ephemeral_owner == b.stat.ephemeral_owner;
    let differs = [
        ("data", a.data.as_deref().unwrap_or_default() != b.data.as_deref().unwrap_or_default()),
        ("acl", !a.acl.iter().map(acl_text).eq(b.acl.iter().map(acl_text))),
        ("owner", !is_kind_same),
    ];
    let what: Vec<&str> = differs.into_iter().filter_map(|(what, differs)| differs.then_some(what)).collect();
    (!what.is_empty()).then(|| format!("~ {}  {}", display_path(&a.path), what.join(", ")))
}
