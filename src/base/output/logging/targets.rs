//! Translates between the log targets that users see and the module paths that `tracing` uses.
//!
//! Users write and read `ringkeeper::server::log`, whereas the module's path is `ringkeeper_server::log`, because it is
//! in a crate of its own. In a filter, the name of a [group](GROUPS) selects several crates.

const PUBLIC_PREFIX: &str = "ringkeeper::";
const CRATE_PREFIX: &str = "ringkeeper_";

/// The targets that select more than one module path, each with those paths.
const GROUPS: &[(&str, &[&str])] = &[("ringkeeper::server", SERVER_PATHS), ("ringkeeper::cli", CLI_PATHS)];

/// The crates that make up a server.
const SERVER_PATHS: &[&str] = &[
    "ringkeeper_admin",
    "ringkeeper_codec",
    "ringkeeper_config",
    "ringkeeper_data_dir",
    "ringkeeper_process",
    "ringkeeper_recover",
    "ringkeeper_security",
    "ringkeeper_server",
    "ringkeeper_shared",
    "ringkeeper_status",
];

/// The crate of the shell, and the subcommands that work on znodes.
const CLI_PATHS: &[&str] = &["ringkeeper_shell", "ringkeeper_command::znodes"];

/// Returns the target to print for a module path, or `None` if the path is printed as it is.
pub(super) fn public_name(module: &str) -> Option<String> {
    let module = module.strip_prefix(CRATE_PREFIX)?;
    Some(format!("{PUBLIC_PREFIX}{module}"))
}

/// Translates a user's list of directives (`target=level`) into one that names module paths.
///
/// The later of two directives for the same path takes effect. Those of groups therefore come first, so that a
/// directive for one crate overrides that of its group.
pub(super) fn translate(filter: &str) -> String {
    let mut of_groups = Vec::new();
    let mut others = Vec::new();
    for directive in filter.split(',') {
        let (target, level) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
        if let Some((_, paths)) = GROUPS.iter().find(|(group, _)| *group == target) {
            of_groups.extend(paths.iter().map(|path| format!("{path}{level}")));
        } else if let Some(rest) = directive.strip_prefix(PUBLIC_PREFIX) {
            others.push(format!("{CRATE_PREFIX}{rest}"));
        } else {
            others.push(directive.to_owned());
        }
    }
    [of_groups, others].concat().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_target_selects_its_module() {
        let target = public_name("ringkeeper_admin::restore").unwrap();
        assert_eq!(target, "ringkeeper::admin::restore");
        assert_eq!(translate(&format!("{target}=off")), "ringkeeper_admin::restore=off");
    }

    #[test]
    fn other_targets_and_bare_levels_are_unchanged() {
        assert_eq!(public_name("storage::log"), None);
        assert_eq!(translate("info,storage=debug"), "info,storage=debug");
    }

    #[test]
    fn a_group_selects_all_of_its_paths() {
        for (filter, expected) in [
            ("ringkeeper::server=debug", "ringkeeper_server=debug"),
            ("ringkeeper::server=debug", "ringkeeper_data_dir=debug"),
            ("ringkeeper::cli=warn", "ringkeeper_command::znodes=warn"),
        ] {
            let directives = translate(filter);
            assert!(directives.split(',').any(|found| found == expected), "{directives}");
        }
    }
}
