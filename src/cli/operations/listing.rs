//! Commands that list and search subtrees: `tree`, `du`, `find` and `grep`.

use output::outln;
use regex::Regex;
use regex::bytes::RegexBuilder;
use serde_json::json;
use tree::owner::{Owner, OwnerRules};

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::SCREEN_NAMES;
use crate::walk::{Visit, WalkDetail, WalkStep};

/// How many children of each znode `tree` shows on a terminal.
const SCREEN_CHILDREN: usize = 100;
/// The longest pattern of `find -name`, in characters.
const GLOB_LEN_MAX: usize = 1_000;

/// Returns the name of a znode's kind.
fn kind(visit: &Visit) -> &'static str {
    match (OwnerRules {
        extended_types: true,
        emulate_353: false,
    })
    .classify(visit.stat.ephemeral_owner)
    {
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

pub(super) async fn tree(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.words.first().map_or("/", String::as_str);
    let max: usize = args.number("d")?.unwrap_or(usize::MAX);
    let most = if cli.is_terminal && !args.has("a") {
        SCREEN_CHILDREN
    } else {
        usize::MAX
    };
    let location = cli.existing(typed_path).await?;
    let mut walk = location.walk(WalkDetail::Stat).await?.at_most(most);
    let mut left_out = Vec::new();
    while let Some(step) = walk.next().await.map_err(|error| cli.map_error(error))? {
        match step {
            WalkStep::Enter(visit) => {
                let depth = depth(&visit.path);
                let stat = &visit.stat;
                let name = if depth == 0 { typed_path } else { name(&visit.path) };
                let data = if stat.data_length > 0 {
                    format!("  {} B", stat.data_length)
                } else {
                    String::new()
                };
                let label = match kind(&visit) {
                    "persistent" => String::new(),
                    kind => format!("  {kind}"),
                };
                let json = || visit_json(&location.name(&visit.path), &visit);
                cli.print(format_args!("{}{name}{data}{label}", "  ".repeat(depth)), json);
                if depth == max {
                    left_out.push(visit.child_count());
                    walk.skip();
                } else {
                    left_out.push(visit.child_count().saturating_sub(most));
                }
            }
            WalkStep::Leave(path) => {
                let more = left_out.pop().unwrap_or_default();
                if more > 0 && !cli.as_json {
                    outln!("{}… {more} more", "  ".repeat(depth(&path) + 1));
                }
            }
        }
    }
    Ok(())
}

pub(super) async fn du(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.words.first().map_or("/", String::as_str);
    let max: usize = args.number("d")?.unwrap_or(1);
    let location = cli.existing(typed_path).await?;
    let mut walk = location.walk(WalkDetail::Stat).await?;
    // The byte and znode totals of each ancestor of the current znode.
    let mut sums: Vec<(u64, u64)> = Vec::new();
    if !cli.as_json {
        outln!("{:>14} {:>10}  path", "bytes", "nodes");
    }
    while let Some(step) = walk.next().await.map_err(|error| cli.map_error(error))? {
        match step {
            WalkStep::Enter(visit) => sums.push((u64::from(visit.stat.data_length.max(0).unsigned_abs()), 1)),
            WalkStep::Leave(path) => {
                let (bytes, nodes) = sums.pop().expect("every Leave follows an Enter");
                if depth(&path) <= max {
                    let path = location.name(&path);
                    let json = || json!({ "path": path, "bytes": bytes, "nodes": nodes });
                    cli.print(format_args!("{bytes:>14} {nodes:>10}  {path}"), json);
                }
                if let Some(above) = sums.last_mut() {
                    above.0 = above.0 + bytes;
                    above.1 = above.1 + nodes;
                }
            }
        }
    }
    Ok(())
}

/// Compiles a glob pattern with `*` and `?`. Matching then takes time linear in the length of the name.
fn glob(pattern: &str) -> Result<Regex, String> {
    if pattern.chars().count() > GLOB_LEN_MAX {
        return Err(format!("-name: the pattern is longer than {GLOB_LEN_MAX} characters"));
    }
    let translate = |character: char| match character {
        '*' => ".*".to_owned(),
        '?' => ".".to_owned(),
        _ => regex::escape(&character.to_string()),
    };
    let expression: String = pattern.chars().map(translate).collect();
    Regex::new(&format!("^{expression}$")).map_err(|error| format!("-name: {error}"))
}

/// Parses a size filter: `+100` (more than), `-100` (less than) or `100` (exactly).
fn size(text: &str) -> Result<impl Fn(i64) -> bool, String> {
    let number = text.trim_start_matches(['+', '-']);
    let number: i64 = number
        .parse()
        .map_err(|_| format!("-size: expected +N, -N or N, found {text:?}"))?;
    let first = text.chars().next();
    Ok(move |len: i64| match first {
        Some('+') => len > number,
        Some('-') => len < number,
        _ => len == number,
    })
}

pub(super) async fn find(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.words.first().map_or("/", String::as_str);
    let size = args.value("size").map(size).transpose()?;
    let pattern = args.value("name").map(glob).transpose()?;
    let location = cli.existing(typed_path).await?;
    let mut walk = location.walk(WalkDetail::Stat).await?;
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
        let stat = &visit.stat;
        let full = location.name(&visit.path);
        let is_wanted = pattern.as_ref().is_none_or(|pattern| pattern.is_match(name(&full)))
            && size.as_ref().is_none_or(|size| size(i64::from(stat.data_length)))
            && (!args.has("e") || kind(&visit) == "ephemeral")
            && (!args.has("empty") || stat.data_length == 0 && stat.num_children == 0);
        if is_wanted {
            cli.print(&full, || visit_json(&full, &visit));
        }
    }
    Ok(())
}

pub(super) async fn grep(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.words.get(1).map_or("/", String::as_str);
    let pattern = RegexBuilder::new(&args.words[0])
        .case_insensitive(args.has("i"))
        .build();
    let pattern = pattern.map_err(|error| error.to_string())?;
    let location = cli.existing(typed_path).await?;
    let mut walk = location.walk(WalkDetail::Data).await?;
    let mut has_found = false;
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
        let data = visit.data.as_deref().unwrap_or_default();
        if !pattern.is_match(data) {
            continue;
        }
        has_found = true;
        let full = location.name(&visit.path);
        match std::str::from_utf8(data) {
            _ if args.has("l") => cli.print(&full, || json!({ "path": full })),
            Err(_) => cli.print(
                format_args!("{full}: binary data matches"),
                || json!({ "path": full, "binary": true }),
            ),
            Ok(text) => {
                for line in text.lines().filter(|line| pattern.is_match(line.as_bytes())) {
                    let json = || json!({ "path": full, "line": line });
                    cli.print(format_args!("{full}: {}", truncate_for_terminal(cli, line)), json);
                }
            }
        }
    }
    // Like grep(1), exit with 1 and no message if nothing matches.
    if has_found {
        Ok(())
    } else {
        Err(CliError {
            code: 1,
            text: String::new(),
            hint: None,
        })
    }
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
            assert_eq!(glob(pattern).unwrap().is_match(name), is, "{pattern} {name}");
        }
    }

    #[test]
    fn size_filters_compare_as_greater_less_or_equal() {
        let is = |text, len| size(text).unwrap()(len);
        assert!(is("+5", 6) && !is("+5", 5) && is("-5", 4) && is("5", 5) && size("x").is_err());
    }
}
