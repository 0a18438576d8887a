//! Commands that list and search subtrees: `tree`, `du`, `find` and `grep`.

use output::outln;
use regex::bytes::RegexBuilder;
use tree::owner::{Owner, OwnerRules};

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::SCREEN_NAMES;
use crate::walk::{Visit, Walk, WalkDetail, WalkStep};

/// How many children of each znode `tree` shows on a terminal.
const SCREEN_CHILDREN: usize = 100;

/// Starts a traversal of the subtree at `shown`, the path as the user typed it. Fails if the znode does not exist.
async fn walk(cli: &Cli, shown: &str, want: WalkDetail) -> Result<Walk, CliError> {
    let path = cli.path(shown)?;
    if cli.client.exists(&path, false).await.map_err(|error| cli.map_error(error))?.is_none() {
        return Err(CliError::refused(tree::code::Code::NoNode.to_i32(), shown));
    }
    Walk::new(&cli.client, &path, want).await.map_err(|error| cli.map_error(error))
}

/// Returns the label for a znode's kind, which is empty for a persistent znode.
fn kind(visit: &Visit) -> &'static str {
    match (OwnerRules { extended_types: true, emulate_353: false }).classify(visit.stat.ephemeral_owner) {
        Owner::None => "",
        Owner::Session(_) => "  ephemeral",
        Owner::Container => "  container",
        Owner::Ttl(_) => "  ttl",
    }
}

fn depth(path: &str) -> usize {
    path.matches('/').count()
}

fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

pub(super) async fn tree(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = given.words.first().map_or("/", String::as_str);
    let max: usize = given.number("d")?.unwrap_or(usize::MAX);
    let most = if cli.is_terminal && !given.has("a") { SCREEN_CHILDREN } else { usize::MAX };
    let mut walk = walk(cli, shown, WalkDetail::Stat).await?.at_most(most);
    let mut left_out = Vec::new();
    while let Some(step) = walk.next().await.map_err(|error| cli.map_error(error))? {
        match step {
            WalkStep::Enter(visit) => {
                let (depth, stat) = (depth(&visit.path), &visit.stat);
                let name = if depth == 0 { shown } else { name(&visit.path) };
                let data = if stat.data_length > 0 { format!("  {} B", stat.data_length) } else { String::new() };
                outln!("{:indent$}{name}{data}{}", "", kind(&visit), indent = depth * 2);
                if depth == max {
                    left_out.push(visit.children.len());
                    walk.skip();
                } else {
                    left_out.push(visit.children.len().saturating_sub(most));
                }
            }
            WalkStep::Leave(path) => {
                let more = left_out.pop().unwrap_or_default();
                if more > 0 {
                    outln!("{:indent$}… {more} more", "", indent = (depth(&path) + 1) * 2);
                }
            }
        }
    }
    Ok(())
}

pub(super) async fn du(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = given.words.first().map_or("/", String::as_str);
    let max: usize = given.number("d")?.unwrap_or(1);
    let mut walk = walk(cli, shown, WalkDetail::Stat).await?;
    // The byte and znode totals of each ancestor of the current znode.
    let mut sums: Vec<(u64, u64)> = Vec::new();
    outln!("{:>14} {:>10}  path", "bytes", "nodes");
    let base = shown.trim_end_matches('/');
    while let Some(step) = walk.next().await.map_err(|error| cli.map_error(error))? {
        match step {
            WalkStep::Enter(visit) => sums.push((u64::from(visit.stat.data_length.max(0).unsigned_abs()), 1)),
            WalkStep::Leave(path) => {
                let (bytes, nodes) = sums.pop().expect("every Leave follows an Enter");
                if depth(&path) <= max {
                    let full = format!("{base}{path}");
                    outln!("{bytes:>14} {nodes:>10}  {}", if full.is_empty() { "/" } else { &full });
                }
                if let Some(above) = sums.last_mut() {
                    (above.0, above.1) = (above.0 + bytes, above.1 + nodes);
                }
            }
        }
    }
    Ok(())
}

/// Returns whether `name` matches a glob pattern with `*` and `?`.
fn matches_glob(pattern: &str, name: &str) -> bool {
    match pattern.chars().next() {
        None => name.is_empty(),
        Some('*') => {
            let rest = pattern.trim_start_matches('*');
            let mut ends = name.char_indices().map(|(at, _)| at).chain([name.len()]);
            ends.any(|at| matches_glob(rest, &name[at..]))
        }
        Some(first) => {
            let mut rest = name.chars();
            rest.next().is_some_and(|letter| first == '?' || first == letter)
                && matches_glob(&pattern[first.len_utf8()..], rest.as_str())
        }
    }
}

/// Parses a size filter: `+100` (more than), `-100` (less than) or `100` (exactly).
fn size(text: &str) -> Result<impl Fn(i64) -> bool, String> {
    let number = text.trim_start_matches(['+', '-']);
    let number: i64 = number.parse().map_err(|_| format!("-size: expected +N, -N or N, found {text:?}"))?;
    let first = text.chars().next();
    Ok(move |len: i64| match first {
        Some('+') => len > number,
        Some('-') => len < number,
        _ => len == number,
    })
}

pub(super) async fn find(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = given.words.first().map_or("/", String::as_str);
    let size = given.value("size").map(size).transpose()?;
    let mut walk = walk(cli, shown, WalkDetail::Stat).await?;
    let base = shown.trim_end_matches('/');
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
        let stat = &visit.stat;
        let full = format!("{base}{}", visit.path);
        let is_wanted = given.value("name").is_none_or(|pattern| matches_glob(pattern, name(&full)))
            && size.as_ref().is_none_or(|size| size(i64::from(stat.data_length)))
            && (!given.has("e") || kind(&visit).trim() == "ephemeral")
            && (!given.has("empty") || stat.data_length == 0 && stat.num_children == 0);
        if is_wanted {
            outln!("{}", if full.is_empty() { "/" } else { &full });
        }
    }
    Ok(())
}

pub(super) async fn grep(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = given.words.get(1).map_or("/", String::as_str);
    let pattern = RegexBuilder::new(&given.words[0]).case_insensitive(given.has("i")).build();
    let pattern = pattern.map_err(|error| error.to_string())?;
    let mut walk = walk(cli, shown, WalkDetail::Data).await?;
    let (base, mut has_found) = (shown.trim_end_matches('/'), false);
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
        let data = visit.data.as_deref().unwrap_or_default();
        if !pattern.is_match(data) {
            continue;
        }
        has_found = true;
        let full = format!("{base}{}", visit.path);
        match std::str::from_utf8(data) {
            _ if given.has("l") => outln!("{full}"),
            Err(_) => outln!("{full}: binary data matches"),
            Ok(text) => {
                let lines = text.lines().filter(|line| pattern.is_match(line.as_bytes()));
                lines.for_each(|line| outln!("{full}: {}", truncate_for_terminal(cli, line)));
            }
        }
    }
    // Like grep(1), exit with 1 and no message if nothing matches.
    if has_found { Ok(()) } else { Err(CliError { code: 1, text: String::new(), hint: None }) }
}

/// Truncates a long line when the output is a terminal.
fn truncate_for_terminal<'l>(cli: &Cli, line: &'l str) -> &'l str {
    let end = line.char_indices().nth(SCREEN_NAMES).map_or(line.len(), |(at, _)| at);
    if cli.is_terminal { &line[..end] } else { line }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_like_shell_globs() {
        for (pattern, name, is) in [
            ("lock-*", "lock-0001", true),
            ("*lock*", "a-lock-1", true),
            ("?b", "éb", true),
            ("a", "ab", false),
            ("*", "", true),
            ("*.conf", "x.conf.old", false),
        ] {
            assert_eq!(matches_glob(pattern, name), is, "{pattern} {name}");
        }
    }

    #[test]
    fn size_filters_compare_as_greater_less_or_equal() {
        let is = |text, len| size(text).unwrap()(len);
        assert!(is("+5", 6) && !is("+5", 5) && is("-5", 4) && is("5", 5) && size("x").is_err());
    }
}
