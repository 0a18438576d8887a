//! Commands that list and search subtrees: `tree`, `du`, `find` and `grep`.

use client::internal::walk::{Visit, WalkDetail, WalkStep};
use output::outln;
use regex::Regex;
use regex::bytes::RegexBuilder;
use serde_json::json;
use tree::owner::Owner;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::{SCREEN_NAMES, one_line};

/// How many children of each znode `tree` shows in the interactive shell.
const SCREEN_CHILDREN: usize = 100;
/// The longest pattern of `find -name`, in characters.
const GLOB_LEN_MAX: usize = 1_000;

/// Returns the name of a znode's kind.
fn kind(visit: &Visit) -> &'static str {
    match visit.owner() {
        Owner::None => "persistent",
        Owner::Session(_) => "ephemeral",
        Owner::Container => "container",
        Owner::Ttl(_) => "ttl",
    }
}

fn visit_json(path: &str, visit: &Visit) -> serde_json::Value {
    json!({ "path": path, "bytes": visit.stat.data_length, "children": visit.stat.num_children, "kind": kind(visit) })
}

fn depth(path: &str) -> usize {
    path.matches('/').count()
}

fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Runs `tree`, which prints a subtree with one indented line per znode.
pub(super) async fn tree(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.path_or_root(0);
    let depth_max: usize = args.number("d")?.unwrap_or(usize::MAX);
    let children_max = if cli.shortens_output && !args.has("a") {
        SCREEN_CHILDREN
    } else {
        usize::MAX
    };
    let location = cli.existing(typed_path).await?;
    let _progress = cli.show_progress();
    let mut walk = location.walk(WalkDetail::Stat).at_most(children_max).down_to(depth_max);

    // For each ancestor of the current znode, the number of children that are not printed.
    let mut left_out = Vec::new();
    while let Some(step) = cli.next_step(&mut walk).await? {
        match step {
            WalkStep::Enter(visit) => {
                let depth = depth(&visit.path);
                let name = if depth == 0 { typed_path } else { name(&visit.path) };
                let details = details(&visit);
                let json = || visit_json(&location.name(&visit.path), &visit);
                cli.print(format_args!("{}{name}{details}", "  ".repeat(depth)), json);
                if depth == depth_max {
                    left_out.push(visit.child_count());
                } else {
                    left_out.push(visit.child_count().saturating_sub(children_max));
                }
            }
            WalkStep::Leave(path) => {
                let more = left_out.pop().unwrap_or_default();
                if more > 0 && !cli.as_json {
                    cli.progress.before_output();
                    outln!("{}… {more} more", "  ".repeat(depth(&path) + 1));
                }
            }
        }
    }
    Ok(())
}

/// Returns what `tree` prints after a znode's name: its size unless it is empty, and its kind unless it is persistent.
fn details(visit: &Visit) -> String {
    let mut text = String::new();
    if visit.stat.data_length > 0 {
        text += &format!("  {} B", visit.stat.data_length);
    }
    if !matches!(visit.owner(), Owner::None) {
        text += &format!("  {}", kind(visit));
    }
    text
}

/// The size of a subtree.
struct Usage {
    bytes: u64,
    nodes: u64,
}

/// Runs `du`, which prints the size of each subtree after those of its children.
pub(super) async fn du(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.path_or_root(0);
    let depth_max: usize = args.number("d")?.unwrap_or(1);
    let location = cli.existing(typed_path).await?;
    let _progress = cli.show_progress();
    let mut walk = location.walk(WalkDetail::Stat);
    // The totals so far for each ancestor of the current znode.
    let mut sums: Vec<Usage> = Vec::new();
    if !cli.as_json {
        outln!("{:>14} {:>10}  path", "bytes", "nodes");
    }

    while let Some(step) = cli.next_step(&mut walk).await? {
        match step {
            WalkStep::Enter(visit) => {
                let bytes = u64::try_from(visit.stat.data_length).unwrap_or(0);
                sums.push(Usage { bytes, nodes: 1 });
            }
            WalkStep::Leave(path) => {
                let Usage { bytes, nodes } = sums.pop().expect("every Leave follows an Enter");
                if depth(&path) <= depth_max {
                    let path = location.name(&path);
                    let json = || json!({ "path": path, "bytes": bytes, "nodes": nodes });
                    cli.print(format_args!("{bytes:>14} {nodes:>10}  {path}"), json);
                }
                if let Some(parent) = sums.last_mut() {
                    parent.bytes += bytes;
                    parent.nodes += nodes;
                }
            }
        }
    }
    Ok(())
}

/// Compiles a glob pattern with `*` and `?`. Matching then takes time linear in the length of the name.
fn glob(pattern: &str) -> Result<Regex, CliError> {
    if pattern.chars().count() > GLOB_LEN_MAX {
        return Err(format!("-name: the pattern is longer than {GLOB_LEN_MAX} characters").into());
    }
    let translate = |character: char| match character {
        '*' => ".*".to_owned(),
        '?' => ".".to_owned(),
        _ => regex::escape(&character.to_string()),
    };
    let expression: String = pattern.chars().map(translate).collect();
    Regex::new(&format!("^{expression}$")).map_err(|error| format!("-name: {error}").into())
}

/// Parses a size filter: `+100` (more than), `-100` (less than) or `100` (exactly).
fn size_filter(text: &str) -> Result<impl Fn(i64) -> bool, CliError> {
    let number = text.trim_start_matches(['+', '-']);
    let number: i64 = number
        .parse()
        .map_err(|_| format!("-size: expected +N, -N or N, found {text:?}"))?;
    let sign = text.chars().next();
    Ok(move |len: i64| match sign {
        Some('+') => len > number,
        Some('-') => len < number,
        _ => len == number,
    })
}

/// Runs `find`, which prints the znodes that pass all filters.
pub(super) async fn find(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.path_or_root(0);
    let size = args.value("size").map(size_filter).transpose()?;
    let pattern = args.value("name").map(glob).transpose()?;
    let location = cli.existing(typed_path).await?;
    let _progress = cli.show_progress();
    let mut walk = location.walk(WalkDetail::Stat);
    while let Some(visit) = cli.next_node(&mut walk).await? {
        let stat = &visit.stat;
        let path = location.name(&visit.path);
        let is_empty = stat.data_length == 0 && stat.num_children == 0;
        let matches_name = pattern.as_ref().is_none_or(|pattern| pattern.is_match(name(&path)));
        let matches_size = size.as_ref().is_none_or(|accepts| accepts(i64::from(stat.data_length)));
        let matches_kind = !args.has("e") || matches!(visit.owner(), Owner::Session(_));
        let matches_empty = !args.has("empty") || is_empty;
        if matches_name && matches_size && matches_kind && matches_empty {
            cli.print(&path, || visit_json(&path, &visit));
        }
    }
    Ok(())
}

/// Runs `grep`, which prints the lines of znode data that match a regular expression.
pub(super) async fn grep(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.path_or_root(1);
    let pattern = RegexBuilder::new(&args.words[0])
        .case_insensitive(args.has("i"))
        .build()
        .map_err(CliError::new)?;
    let location = cli.existing(typed_path).await?;
    let _progress = cli.show_progress();
    let mut walk = location.walk(WalkDetail::Data);
    let mut has_found = false;
    while let Some(visit) = cli.next_node(&mut walk).await? {
        let data = visit.data.as_deref().unwrap_or_default();
        if !pattern.is_match(data) {
            continue;
        }
        has_found = true;
        let path = location.name(&visit.path);
        if args.has("l") {
            cli.print(&path, || json!({ "path": path }));
        } else {
            print_matches(cli, &path, data, &pattern);
        }
    }

    // Like grep(1), exit with 1 and no message if nothing matches.
    if has_found { Ok(()) } else { Err(CliError::new("")) }
}

/// Prints the lines of `data` that match. For binary data, prints only that it matches.
fn print_matches(cli: &Cli, path: &str, data: &[u8], pattern: &regex::bytes::Regex) {
    let Ok(text) = str::from_utf8(data) else {
        let json = || json!({ "path": path, "binary": true });
        cli.print(format_args!("{path}: binary data matches"), json);
        return;
    };
    for line in text.lines().filter(|line| pattern.is_match(line.as_bytes())) {
        let json = || json!({ "path": path, "line": line });
        let (shown, ellipsis) = match line.char_indices().nth(SCREEN_NAMES) {
            Some((end, _)) if cli.shortens_output => (&line[..end], "…"),
            _ => (line, ""),
        };
        cli.print_text(format_args!("{}: {shown}{ellipsis}", one_line(path)), json);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_like_shell_globs() {
        let matches = |pattern, name| glob(pattern).unwrap().is_match(name);
        assert!(matches("lock-*", "lock-0001"));
        assert!(matches("*lock*", "a-lock-1"));
        assert!(matches("?b", "éb"));
        assert!(matches("*", ""));
        assert!(!matches("a", "ab"));
        assert!(!matches("*.conf", "x.conf.old"));
    }

    #[test]
    fn size_filters_compare_as_greater_less_or_equal() {
        let accepts = |text, len| size_filter(text).unwrap()(len);
        assert!(accepts("+5", 6));
        assert!(!accepts("+5", 5));
        assert!(accepts("-5", 4));
        assert!(accepts("5", 5));
        assert!(size_filter("x").is_err());
    }
}
