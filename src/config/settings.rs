//! Merges `-D` definitions and zoo.cfg into one validated value per key, and records where each came from.
//!
//! The file overrides the definitions. Each name is then looked up in the key table, and its value is checked for type
//! and range.
//!
//! Invariant: every value in `Settings` has its key's type and is in range, so the typed getters cannot fail. Checks
//! that involve several keys are in `build`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use user_file::properties::Property;

use crate::fallback::{self, Fallback};
use crate::ineffective;
use crate::keys::own::PREFIX as OWN_PREFIX;
use crate::keys::{self, Key, KeySupport, Scope, ValueKind};
use crate::origin::{ConfigDiagnostic, Origin};
use crate::value::{self, Value};

/// The prefix that ZooKeeper adds to a key to make it a system property.
const SYSTEM_PREFIX: &str = "zookeeper.";

/// The maximum number of unknown names that are checked for misspellings. Each is compared with every known key, and a
/// zoo.cfg can hold 100,000 names, which would delay startup by seconds. Real files have far fewer.
pub(super) const COMPARED_MAX: usize = 1000;

/// A `-Dname=value` on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Define {
    /// The property's full name.
    pub name: String,
    /// The value. It is empty for a bare `-Dname`, as in Java.
    pub value: String,
}

impl Define {
    /// Parses the text after `-D`.
    pub fn parse(text: &str) -> Define {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        Define {
            name: name.to_owned(),
            value: value.to_owned(),
        }
    }
}

/// A value that was set explicitly.
#[derive(Clone, Debug)]
struct Setting {
    text: String,
    value: Value,
    origin: Origin,
}

/// All values that were set, by their name in zoo.cfg.
#[derive(Debug, Default)]
pub(super) struct Settings {
    set: BTreeMap<String, Setting>,
    /// Values derived from other settings. They are displayed instead of the given text.
    resolved: BTreeMap<&'static str, (String, Option<Origin>)>,
    /// The system properties that ZooKeeper's JVM would have: every `-D`, and lines of zoo.cfg with the prefix `zookeeper.`.
    pub system_properties: BTreeMap<String, String>,
    /// Values that are displayed with the settings but are not settings, such as `myid`.
    pub noted: Vec<EffectiveSetting>,
    /// The number of unknown names so far, capped at [`COMPARED_MAX`] + 1.
    unknown: usize,
    /// Errors that prevent startup.
    pub problems: Vec<ConfigDiagnostic>,
    /// Errors that prevent startup only in an ensemble. A standalone server ignores these settings, as in ZooKeeper.
    pub member_problems: Vec<ConfigDiagnostic>,
    /// Diagnostics that do not prevent startup.
    pub warnings: Vec<ConfigDiagnostic>,
}

/// A value that has not been validated yet.
struct RawSetting {
    name: String,
    text: String,
    origin: Origin,
}

impl Settings {
    /// Merges the definitions and the file. Problems and warnings are collected in the result.
    pub fn merge(defines: &[Define], file: Option<(&Path, &[Property])>) -> Settings {
        let mut settings = Settings::default();
        settings
            .system_properties
            .extend(defines.iter().map(|define| (define.name.clone(), define.value.clone())));
        let mut given = BTreeMap::new();
        // A property without the prefix applies only if the prefixed one is missing.
        let (prefixed, bare): (Vec<_>, Vec<_>) = defines
            .iter()
            .partition(|define| define.name.starts_with(SYSTEM_PREFIX));
        for define in bare.into_iter().chain(prefixed) {
            if let Some((key, found)) = settings.take_define(define) {
                given.insert(found.name.clone(), (key, found));
            }
        }
        let (path, properties) = file.unwrap_or((Path::new(""), &[]));
        let path = Arc::new(path.to_path_buf());
        for property in properties {
            let name = format!("{SYSTEM_PREFIX}{}", property.key.trim());
            settings
                .system_properties
                .insert(name, property.value.trim().to_owned());
            if let Some((key, found)) = settings.take_property(&path, property) {
                settings.warn_of_shadowed(given.insert(found.name.clone(), (key, found)), property);
            }
        }
        for (key, found) in given.into_values() {
            settings.check(key, found);
        }
        settings.warn_of_ineffective();
        settings
    }

    /// Restores the values of a list of effective settings, each parsed and checked by its key. An entry that its key
    /// does not allow is left out, and so is a secret, whose value the list hides.
    ///
    /// The list includes defaults, so only [`origin`](Settings::origin) shows whether a value was configured.
    pub fn from_effective(effective: &[EffectiveSetting]) -> Settings {
        let mut settings = Settings::default();
        for entry in effective {
            let Some(key) = keys::find(&entry.key) else { continue };
            if key.kind == ValueKind::Secret || settings.is_set(&entry.key) {
                continue;
            }
            let value = match value::parse(key, &entry.value) {
                Ok(Value::Raised { used, .. }) => Value::Int(used),
                Ok(value) => value,
                Err(_) => continue,
            };
            let setting = Setting {
                text: entry.value.clone(),
                value,
                origin: entry.origin.clone(),
            };
            settings.set.insert(entry.key.clone(), setting);
        }
        settings
    }

    /// Warns if a line overrides a `-D` with a different value. Overriding an earlier line of the file is normal in
    /// this format.
    fn warn_of_shadowed(&mut self, replaced: Option<(&'static Key, RawSetting)>, by: &Property) {
        let Some((
            _,
            RawSetting {
                name,
                text,
                origin: origin @ Origin::Define(_),
            },
        )) = replaced
        else {
            return;
        };
        if text != by.value.trim() {
            let line = by.line;
            self.warnings.push(ConfigDiagnostic::new(
                &origin,
                &name,
                format!("has no effect: line {line} of the file sets it too"),
            ));
        }
    }

    fn take_define(&mut self, define: &Define) -> Option<(&'static Key, RawSetting)> {
        let whole = define.name.as_str();
        let origin = Origin::Define(whole.into());
        let (name, prefixed) = match whole.strip_prefix(SYSTEM_PREFIX) {
            Some(name) => (name, true),
            None => (whole, false),
        };
        let key = keys::find(name);
        let wrong_form = match (key.map(|key| key.scope), prefixed) {
            (Some(Scope::Property | Scope::PropertyOrBare), true)
            | (Some(Scope::File | Scope::PropertyOrBare | Scope::Jvm | Scope::Own), false) => {
                let given = RawSetting {
                    name: name.to_owned(),
                    text: define.value.trim().to_owned(),
                    origin,
                };
                return key.map(|key| (key, given));
            }
            (Some(Scope::File), true) => format!("has no effect: {name} is read from zoo.cfg, or as -D{name}"),
            (Some(Scope::Jvm | Scope::Own), true) => format!("has no effect: write -D{name}"),
            (Some(Scope::Property), false) => format!("has no effect: write -D{SYSTEM_PREFIX}{name}"),
            (None, _) => {
                self.take_unknown(name, &origin, prefixed);
                return None;
            }
        };
        self.warnings.push(ConfigDiagnostic::new(&origin, name, wrong_form));
        None
    }

    fn take_property(&mut self, path: &Arc<PathBuf>, property: &Property) -> Option<(&'static Key, RawSetting)> {
        let origin = Origin::File {
            path: path.clone(),
            line: property.line,
        };
        let name = property.key.trim();
        match keys::find(name) {
            Some(Key { scope: Scope::Jvm, .. }) => {
                // Quote the value only if it is safe to paste into a shell.
                let value = property.value.trim();
                let is_plain = value
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"+-._/".contains(&byte));
                let value = if is_plain { value } else { "..." };
                let text = format!("has no effect in a file, as in ZooKeeper: start with -D{name}={value}");
                self.warnings.push(ConfigDiagnostic::new(&origin, name, text));
                None
            }
            Some(key) => {
                let given = RawSetting {
                    name: name.to_owned(),
                    text: property.value.trim().to_owned(),
                    origin,
                };
                Some((key, given))
            }
            None => {
                self.take_unknown(name, &origin, true);
                None
            }
        }
    }

    /// Handles a name that is not in the key table. With the `ringkeeper.` prefix it is an error. In a file or after
    /// `zookeeper.`, it is assumed to be a custom property unless it looks like a misspelling. A bare `-D` is most
    /// likely meant for the JVM.
    fn take_unknown(&mut self, name: &str, origin: &Origin, of_zookeeper: bool) {
        let meant = self.suggest(name, origin);
        if name.starts_with(OWN_PREFIX) {
            let hint = meant.map_or_else(String::new, |meant| format!("; did you mean {meant}?"));
            self.problems.push(ConfigDiagnostic::new(
                origin,
                name,
                format!("there is no such setting{hint}"),
            ));
            return;
        }
        let unprefixed = name
            .strip_prefix(SYSTEM_PREFIX)
            .filter(|rest| keys::find(rest).is_some());
        if let (Some(rest), true) = (unprefixed, of_zookeeper) {
            let text = format!("has no effect: ZooKeeper adds the prefix itself; did you mean {rest}?");
            self.warnings.push(ConfigDiagnostic::new(origin, name, text));
        } else if let Some(meant) = meant {
            let meant_key = keys::find(meant).expect("resembling() returns a name from the table");
            if of_zookeeper || matches!(meant_key.scope, Scope::Jvm | Scope::PropertyOrBare) {
                let text = format!("is not a known setting; did you mean {meant}?");
                self.warnings.push(ConfigDiagnostic::new(origin, name, text));
            }
        }
    }

    /// Returns the setting that an unknown name is probably a misspelling of. After [`COMPARED_MAX`] names, it warns
    /// once and stops checking.
    fn suggest(&mut self, name: &str, origin: &Origin) -> Option<&'static str> {
        if self.unknown > COMPARED_MAX {
            return None;
        }
        self.unknown += 1;
        if self.unknown <= COMPARED_MAX {
            return keys::resembling(name);
        }
        let text = format!("is unknown; only the first {COMPARED_MAX} unknown names are checked for misspellings");
        self.warnings.push(ConfigDiagnostic::new(origin, name, text));
        None
    }

    fn check(&mut self, key: &'static Key, given: RawSetting) {
        let value = match value::parse(key, &given.text) {
            Ok(Value::Raised { found, used }) => {
                let remark = format!("found {found}; using the minimum, {used}");
                self.warnings
                    .push(ConfigDiagnostic::new(&given.origin, &given.name, remark));
                Value::Int(used)
            }
            Ok(value) => value,
            Err(allowed) => return self.fall_back(key, given, &allowed),
        };
        let RawSetting { name, text, origin } = given;
        if let Some(oddity) = value::syntax_warning(key, &text) {
            self.warnings.push(ConfigDiagnostic::new(
                &origin,
                &name,
                format!("found {text:?}: {oddity}"),
            ));
        }
        self.set.insert(name, Setting { text, value, origin });
    }

    /// Replaces an invalid value with ZooKeeper's fallback and warns. If there is no fallback, it records a problem.
    fn fall_back(&mut self, key: &'static Key, given: RawSetting, allowed: &str) {
        let RawSetting { name, text, origin } = given;
        let Some(instead) = fallback::for_invalid(key, &text) else {
            let shown = if key.kind == ValueKind::Secret {
                "<hidden>"
            } else {
                text.as_str()
            };
            let problem = ConfigDiagnostic::new(&origin, &name, format!("found {shown:?}; allowed: {allowed}"));
            let is_read_by_all = matches!(key.scope, Scope::File | Scope::Own) || key.state != KeySupport::Members;
            let problems = if is_read_by_all {
                &mut self.problems
            } else {
                &mut self.member_problems
            };
            problems.push(problem);
            return;
        };
        let found = format!("found {text:?}");
        if let Some(reason) = ineffective::reason(key) {
            let remark = format!("{found}; allowed: {allowed}; it has {reason}");
            self.warnings.push(ConfigDiagnostic::new(&origin, &name, remark));
            return;
        }
        let counts = match (&instead, key.default) {
            (Fallback::Value(value), _) => format!("using {value}"),
            (Fallback::Default, Some(default)) => format!("using the default, {default}"),
            (Fallback::Default, None) => "treating it as not set".to_owned(),
        };
        let so = fallback::consequence(key).map_or_else(String::new, |consequence| format!(", so {consequence}"));
        self.warnings.push(ConfigDiagnostic::new(
            &origin,
            &name,
            format!("{found}; {counts}{so}; allowed: {allowed}"),
        ));
        if let Fallback::Value(value) = instead {
            self.set.insert(
                name,
                Setting {
                    text: value.to_string(),
                    value,
                    origin,
                },
            );
        }
    }

    /// Warns about settings that have no effect. This runs last, because one setting may be the switch for others.
    fn warn_of_ineffective(&mut self) {
        let mut warnings = Vec::new();
        for (name, setting) in &self.set {
            let key = keys::find(name).expect("only known settings are set");
            if let Some(remark) = ineffective::warning(key, name, &setting.value, |switch| self.bool(switch)) {
                warnings.push(ConfigDiagnostic::new(&setting.origin, name, remark));
            }
        }
        self.warnings.extend(warnings);
    }

    /// Adds a server list line from the dynamicConfigFile.
    pub fn adopt(&mut self, name: &str, text: &str, origin: Origin) {
        let setting = Setting {
            text: text.to_owned(),
            value: Value::Text(text.into()),
            origin,
        };
        self.set.insert(name.to_owned(), setting);
    }

    /// Records a value that is not a setting, but is displayed with the settings.
    pub fn note(&mut self, name: &'static str, value: impl fmt::Display, origin: Origin) {
        self.noted.push(EffectiveSetting {
            key: name.to_owned(),
            value: value.to_string(),
            origin,
        });
    }

    /// Returns whether `name` was set to a usable value.
    pub fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// Returns whether `name` is set to a value other than false or 0.
    pub fn is_on(&self, name: &str) -> bool {
        self.set
            .get(name)
            .is_some_and(|setting| !matches!(setting.value, Value::Bool(false) | Value::Int(0)))
    }

    /// Returns where `name` was set.
    pub fn origin(&self, name: &str) -> Origin {
        self.set
            .get(name)
            .map_or(Origin::Default, |setting| setting.origin.clone())
    }

    /// Returns the settings whose names begin with `prefix`, sorted by name. Each item has the rest of the name, the
    /// text and the origin.
    pub fn family<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str, &'a Origin)> + 'a {
        let from = self.set.range(prefix.to_owned()..);
        let named = from.map_while(move |(name, setting)| Some((name.strip_prefix(prefix)?, setting)));
        named.map(|(rest, setting)| (rest, setting.text.as_str(), &setting.origin))
    }

    /// Returns the value of a key or its default, if either exists.
    fn value(&self, name: &str) -> Option<Value> {
        if let Some(setting) = self.set.get(name) {
            return Some(setting.value.clone());
        }
        let key = keys::find(name).expect("the caller names a key of the table");
        let default = key.default?;
        Some(value::parse(key, default).expect("every default is valid, which a test checks"))
    }

    /// Returns an optional integer setting, whose key's range must fit in `T`. `auto` gives `None`.
    pub fn int_if_set<T: TryFrom<i64>>(&self, name: &str) -> Option<T> {
        match self.value(name)? {
            Value::Int(number) => Some(narrow(name, number)),
            Value::Text(text) if &*text == "auto" => None,
            other => unreachable!("{name} is a whole number, not {other:?}"),
        }
    }

    /// Returns an integer setting that has a default, and whose key's range fits in `T`.
    pub fn int<T: TryFrom<i64>>(&self, name: &str) -> T {
        self.int_if_set(name).expect("the key has a default")
    }

    /// Returns an integer setting whose range fits in a `u32`, as most do.
    pub fn u32(&self, name: &str) -> u32 {
        self.int(name)
    }

    /// Like [`int_if_set`](Settings::int_if_set), but also returns `None` for zero or less.
    pub fn int_over_zero<T: TryFrom<i64>>(&self, name: &str) -> Option<T> {
        let number: i64 = self.int_if_set(name)?;
        (number > 0).then(|| narrow(name, number))
    }

    /// Returns a decimal setting.
    pub fn decimal(&self, name: &str) -> f64 {
        match self.value(name) {
            Some(Value::Decimal(number)) => number,
            other => unreachable!("{name} is a number with a default, not {other:?}"),
        }
    }

    /// Returns a boolean setting.
    pub fn bool(&self, name: &str) -> bool {
        match self.value(name) {
            Some(Value::Bool(truth)) => truth,
            other => unreachable!("{name} is a boolean with a default, not {other:?}"),
        }
    }

    /// Returns an optional text setting.
    pub fn text_if_set(&self, name: &str) -> Option<Box<str>> {
        match self.value(name)? {
            Value::Text(text) => Some(text),
            other => unreachable!("{name} is a text, not {other:?}"),
        }
    }

    /// Returns a text setting that has a default.
    pub fn text(&self, name: &str) -> Box<str> {
        self.text_if_set(name).expect("the key has a default")
    }

    /// Returns the value to display for a setting, and its origin.
    pub fn display_value(&self, key: &Key, name: &str) -> Option<(String, Origin)> {
        if let Some((value, origin)) = self.resolved.get(name) {
            return Some((value.clone(), origin.clone().unwrap_or_else(|| self.origin(name))));
        }
        let text = self.set.get(name).map(|setting| match setting.value {
            Value::Int(number) => number.to_string(),
            _ => setting.text.clone(),
        });
        let text = text.or_else(|| key.default.map(str::to_owned))?;
        let text = if key.kind == ValueKind::Secret {
            "<hidden>".to_owned()
        } else {
            text
        };
        Some((text, self.origin(name)))
    }

    /// Displays `name` as `value` from now on. This is for defaults that depend on other settings.
    pub fn resolve(&mut self, name: &'static str, value: impl fmt::Display) {
        self.resolved.insert(name, (value.to_string(), None));
    }

    /// Like `resolve`, for a value that comes from another line.
    pub fn resolve_from(&mut self, name: &'static str, value: impl fmt::Display, origin: Origin) {
        self.resolved.insert(name, (value.to_string(), Some(origin)));
    }

    /// Adds a problem about `name`, located where it was set.
    pub fn problem(&mut self, name: &str, text: impl Into<String>) {
        self.problems
            .push(ConfigDiagnostic::new(&self.origin(name), name, text));
    }

    /// Adds a warning about `name`, located where it was set.
    pub fn warning(&mut self, name: &str, text: impl Into<String>) {
        self.warnings
            .push(ConfigDiagnostic::new(&self.origin(name), name, text));
    }
}

/// Converts the value of `name` to the type of its field.
fn narrow<T: TryFrom<i64>>(name: &str, number: i64) -> T {
    T::try_from(number).unwrap_or_else(|_| unreachable!("the range of {name} fits its field, but {number} does not"))
}

/// One setting that has an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The name in zoo.cfg.
    pub key: String,
    /// The value, or `<hidden>` for a secret.
    pub value: String,
    /// Where the value came from.
    pub origin: Origin,
}

impl fmt::Display for EffectiveSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}  ({})", self.key, self.value, self.origin)
    }
}
