//! Generates docs/reference/settings.md from the table of keys.
//!
//! The tests of the Helm chart read the page. They find rows by the cells "`-D` only" and "yes, no".

use config::listing::{KeySupport, KnownSetting, Scope, topics};
use process::reload::is_reloaded;

use super::{check_page, code, table};

const INTRODUCTION: &str = "\
# Settings reference

This page lists every setting that the server knows. [Configuration](../operating/configuration.md) explains how settings are read
and reloaded. `ringkeeper check-config` prints the values that a server would use.

- A name that ends in `*` stands for all names with that prefix, such as `server.1`.
- SIGHUP applies a change of a **reloadable** setting to a running server. Any other change needs a restart.
- **Default** is blank if there is none, or if it depends on other settings.
- **Values** such as \"1 to 1024\" are whole numbers. `on` and `off` may also be written as `true` and `false`, and in any case.
- **Option** is the prefix on the command line: `-DNAME=VALUE` or `-Dzookeeper.NAME=VALUE`. Unless it says \"only\", the setting
  may also be in zoo.cfg, which overrides the command line.
- Settings that start with `ssl.` apply to client connections. Those that start with `ssl.quorum.` apply to connections
  between members and to the admin port.
";

const HEADINGS: [&str; 5] = ["Setting", "Description", "Default", "Values", "Option"];

/// The cells of one row, in the order of [`HEADINGS`].
type Row = [String; 5];

#[test]
fn the_settings_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for topic in topics() {
        page += &format!("\n## {}\n", topic.title);
        page += &tables(&topic.settings);
        page += &list_without_effect(&topic.settings);
    }
    check_page("settings.md", &page);
}

/// Formats one table for each condition under which settings take effect.
fn tables(settings: &[KnownSetting]) -> String {
    let mut rows: Vec<(String, Row)> = Vec::new();
    for setting in settings {
        let is_twin = settings.iter().any(|client| are_twins(client, setting));
        if is_twin || reason_in_list(setting).is_some() {
            continue;
        }
        match settings.iter().find(|quorum| are_twins(setting, quorum)) {
            Some(quorum) => rows.push((twin_condition(setting, quorum), twin_row(setting, quorum))),
            None => rows.push((condition(setting), row(setting))),
        }
    }
    // The table without a condition comes first. After another table, it would seem to share that one's condition.
    rows.sort_by_key(|(condition, _)| !condition.is_empty());

    let mut text = String::new();
    for (condition, group) in grouped(rows) {
        if !condition.is_empty() {
            text += &format!("\nThese take effect {condition}:\n");
        }
        text += &table(HEADINGS, group);
    }
    text
}

/// Formats the names of the settings that have no effect, with one item for each reason.
fn list_without_effect(settings: &[KnownSetting]) -> String {
    let mut names: Vec<(String, String)> = Vec::new();
    for setting in settings {
        if let Some(reason) = reason_in_list(setting) {
            names.push((reason.to_owned(), code(setting.name)));
        }
    }
    if names.is_empty() {
        return String::new();
    }

    let mut text = "\nThese settings of ZooKeeper are accepted, but have no effect:\n\n".to_owned();
    for (reason, group) in grouped(names) {
        text += &format!("- {}: {reason}.\n", group.join(", "));
    }
    text
}

/// Groups the items by their keys, in the order in which the keys first appear.
fn grouped<T>(items: Vec<(String, T)>) -> Vec<(String, Vec<T>)> {
    let mut groups: Vec<(String, Vec<T>)> = Vec::new();
    for (key, item) in items {
        match groups.iter().position(|group| group.0 == key) {
            Some(index) => groups[index].1.push(item),
            None => groups.push((key, vec![item])),
        }
    }
    groups
}

/// Returns why a setting has no effect, or `None` if it gets a row. A setting that zoo.cfg cannot have always gets one,
/// because the chart must turn it into an option.
fn reason_in_list(setting: &KnownSetting) -> Option<&'static str> {
    match setting.support {
        KeySupport::NotYet(reason) | KeySupport::Never(reason) if setting.scope != Scope::Jvm => Some(reason),
        _ => None,
    }
}

/// Returns whether `client` is `ssl.NAME`, `quorum` is `ssl.quorum.NAME`, and one row can describe both.
fn are_twins(client: &KnownSetting, quorum: &KnownSetting) -> bool {
    let Some(name) = quorum.name.strip_prefix("ssl.quorum.") else {
        return false;
    };
    client.name.strip_prefix("ssl.") == Some(name)
        && matches!(client.support, KeySupport::With(_))
        && matches!(quorum.support, KeySupport::With(_))
        && description(client) == description(quorum)
        && client.allowed == quorum.allowed
        && client.scope == quorum.scope
}

fn row(setting: &KnownSetting) -> Row {
    [
        code(setting.name),
        description(setting),
        default_value(setting),
        setting.allowed.replace("a whole number from ", ""),
        option_prefix(setting.scope).to_owned(),
    ]
}

fn twin_row(client: &KnownSetting, quorum: &KnownSetting) -> Row {
    let [mut names, description, mut default, values, option] = row(client);
    names += &format!(", `{}`", quorum.name);
    if client.default != quorum.default {
        default += &format!(" for `ssl.`, {} for `ssl.quorum.`", default_value(quorum));
    }
    [names, description, default, values, option]
}

fn description(setting: &KnownSetting) -> String {
    let mut text = setting.description.to_owned();
    if is_reloaded(setting.name) {
        text += " **Reloadable.**";
    }
    text
}

fn default_value(setting: &KnownSetting) -> String {
    match setting.default {
        None => String::new(),
        Some("") => "empty".to_owned(),
        Some(value) => code(value),
    }
}

fn option_prefix(scope: Scope) -> &'static str {
    match scope {
        Scope::File | Scope::Own => "`-D`",
        Scope::Property => "`-Dzookeeper.`",
        Scope::PropertyOrBare => "`-Dzookeeper.`, `-D`",
        Scope::Jvm => "`-D` only",
    }
}

/// Returns when a setting takes effect, as the end of a sentence. It is empty if there is no condition.
fn condition(setting: &KnownSetting) -> String {
    match setting.support {
        KeySupport::Effective => String::new(),
        KeySupport::Members => "only in an ensemble".to_owned(),
        KeySupport::With(switches) => format!("only with `{}`", switches.join("` or `")),
        KeySupport::NotYet(reason) | KeySupport::Never(reason) => format!("only in ZooKeeper. In Ringkeeper, {reason}"),
    }
}

fn twin_condition(client: &KnownSetting, quorum: &KnownSetting) -> String {
    format!(
        "{}. Their `ssl.quorum.` twins take effect {}",
        condition(client),
        condition(quorum)
    )
}
