//! Generates docs/reference/settings.md from the table of keys.

use config::listing::{KeySupport, KnownSetting, Scope, topics};
use process::reload::is_reloaded;

use super::{check_page, code, table};

const INTRODUCTION: &str = "\
# Settings reference

This page lists every setting that the server knows. [Configuration](../operating/configuration.md) explains how settings are read
and reloaded. `ringkeeper check-config` prints the values that a server would use.

- A name that ends in `*` stands for all names with that prefix, such as `server.1`.
- **Set in** lists where a setting is accepted: in zoo.cfg, or on the command line as `-DNAME=VALUE` or
  `-Dzookeeper.NAME=VALUE`. A value in zoo.cfg overrides one on the command line.
- **Default** is blank if there is none, or if it depends on other settings.
- `on` and `off` may also be written as `true` and `false`, and in any case.
- **Reload** is \"yes\" if SIGHUP applies a change to a running server. Any other change needs a restart.
- Settings that start with `ssl.` apply to client connections. Those that start with `ssl.quorum.` apply to connections
  between members and to the admin port.
- Some of ZooKeeper's settings are accepted but have no effect. They are listed after the others of their topic, with
  the reason.
";

#[test]
fn the_settings_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for topic in topics() {
        let (effective, ignored): (Vec<_>, Vec<_>) = topic
            .settings
            .iter()
            .partition(|setting| no_effect_reason(setting).is_none());
        page += &format!("\n## {}\n", topic.title);
        let headings = ["Setting", "Description", "Set in", "Default", "Values", "Reload"];
        page += &table(headings, effective.into_iter().map(effective_row));
        if !ignored.is_empty() {
            page += "\nThese settings have no effect:\n";
            let headings = [
                "Setting",
                "Meaning in ZooKeeper",
                "Set in",
                "Default",
                "Values",
                "Why it has no effect",
            ];
            page += &table(headings, ignored.into_iter().map(ignored_row));
        }
    }
    check_page("settings.md", &page);
}

fn effective_row(setting: &KnownSetting) -> [String; 6] {
    let reload = if is_reloaded(setting.name) { "yes" } else { "no" };
    row(setting, reload.to_owned())
}

fn ignored_row(setting: &KnownSetting) -> [String; 6] {
    row(setting, no_effect_reason(setting).expect("the setting has no effect"))
}

fn row(setting: &KnownSetting, last_column: String) -> [String; 6] {
    let description = format!("{}{}", setting.description, condition(setting.support));
    let default = match setting.default {
        None => String::new(),
        Some("") => "empty".to_owned(),
        Some(value) => code(value),
    };
    [
        code(setting.name),
        description,
        where_to_set(setting.scope).to_owned(),
        default,
        setting.allowed.clone(),
        last_column,
    ]
}

fn where_to_set(scope: Scope) -> &'static str {
    match scope {
        Scope::File | Scope::Own => "zoo.cfg, `-D`",
        Scope::Property => "zoo.cfg, `-Dzookeeper.`",
        Scope::PropertyOrBare => "zoo.cfg, `-Dzookeeper.`, `-D`",
        Scope::Jvm => "`-D` only",
    }
}

/// Returns a sentence about when a setting takes effect, with a leading space. It is empty if there is no condition.
fn condition(support: KeySupport) -> String {
    match support {
        KeySupport::Members => " Only in an ensemble.".to_owned(),
        KeySupport::With(switches) => format!(" Only with `{}`.", switches.join("` or `")),
        KeySupport::Effective | KeySupport::NotYet(_) | KeySupport::Never(_) => String::new(),
    }
}

/// Returns why a setting has no effect, or `None` if it has one.
fn no_effect_reason(setting: &KnownSetting) -> Option<String> {
    match setting.support {
        KeySupport::NotYet(reason) => Some(format!("Not implemented: {reason}.")),
        KeySupport::Never(reason) => Some(format!("Not applicable: {reason}.")),
        KeySupport::Effective | KeySupport::Members | KeySupport::With(_) => None,
    }
}
