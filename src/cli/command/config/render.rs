//! `config render`: renders a file from a template. The file is replaced atomically, and only if its content changes.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, ErrorKind, UndefinedBehavior, Value, escape_formatter};
use output::cause::with_cause;
use output::{errln, outln};
use recipe::config::Settings;
use tempfile::NamedTempFile;

use super::super::client_arguments::{ClientArguments, CommandError};
use super::super::job::{CommandInput, Job};
use super::SettingsPaths;

/// The mode of a new file. It is private because settings may be secrets.
const NEW_MODE: u32 = 0o600;

/// Render a template with the settings, and optionally run a command when the output file changes.
///
/// Templates use Jinja syntax. {{ db.url }} inserts the setting db.url, and {% for name, value in db|items %} loops
/// over the settings below db. A missing setting is an error, unless the template gives a default, as in {{
/// db.pool|default(10) }}.
#[derive(Debug, Args)]
pub(super) struct Render {
    #[command(flatten)]
    place: SettingsPaths,
    /// Template file.
    #[arg(value_name = "TEMPLATE")]
    template: PathBuf,
    /// File to write. An existing file keeps its permissions, and a new one is readable only by its owner. By default,
    /// the result is printed.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Keep running, and render again whenever the settings change.
    #[arg(long, requires = "to")]
    watch: bool,
    /// Command to run after the file has changed, with its arguments.
    #[arg(last = true, value_name = "COMMAND", requires = "to")]
    command: Vec<String>,
}

pub async fn run(job: &mut Job<'_>, client: &ClientArguments, wish: &Render) -> Result<u8, CommandError> {
    loop {
        let happened = job.client.change_count();
        let (session, read) = (job.client, String::new);
        let settings = job.wait(async { wish.place.read(client, session, wish.watch).await.map(Some) }, read).await?;
        let ended = match rendered(&wish.template, &settings) {
            Ok(text) => write_output(job, wish, &text).await,
            Err(problem) => Err(problem),
        };
        if !wish.watch || job.is_signalled() {
            return ended;
        }
        match ended {
            // Keep watching: a later change may fix the settings.
            Err(problem) => errln!("error: {}; will try again when the settings change", problem.text),
            Ok(0) => {}
            Ok(code) => errln!("warning: {:?} exited with code {code}", wish.command[0]),
        }
        if let Err(code) = job.until_signalled(session.wait_for_change(happened)).await {
            return Ok(code);
        }
    }
}

async fn write_output(job: &mut Job<'_>, wish: &Render, text: &str) -> Result<u8, CommandError> {
    let Some(to) = &wish.to else {
        outln!("{}", text.strip_suffix('\n').unwrap_or(text));
        return Ok(0);
    };
    let is_changed = replace(to, text).map_err(|error| CommandError::from(format!("{}: {error}", to.display())))?;
    if is_changed && !wish.command.is_empty() {
        job.command(&wish.command, CommandInput::default()).await
    } else {
        Ok(0)
    }
}

/// Atomically replaces the content of a file. Returns false if it already has that content.
fn replace(to: &Path, text: &str) -> std::io::Result<bool> {
    if fs::read(to).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(false);
    }
    // Replace the target of a symbolic link, not the link.
    let target = fs::canonicalize(to).unwrap_or_else(|_| to.to_owned());
    let mode = fs::metadata(&target).map_or(NEW_MODE, |old| old.permissions().mode());
    let folder = target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(fs::Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    file.persist(&target)?;
    Ok(true)
}

fn rendered(template: &Path, settings: &Settings) -> Result<String, CommandError> {
    let about = |problem: String| CommandError::from(format!("{}: {problem}", template.display()));
    let source = fs::read_to_string(template).map_err(|error| about(error.to_string()))?;
    let mut environment = Environment::new();
    // `log.level|default("info")` must also work if no setting below `log` exists.
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment.set_formatter(|out, state, value| match value.is_undefined() {
        true => Err(ErrorKind::UndefinedError.into()),
        false => escape_formatter(out, state, value),
    });
    let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
    environment.set_syntax(syntax.expect("the default delimiters are valid"));
    environment.render_str(&source, values(settings)).map_err(|error| about(with_cause(&error)))
}

/// Converts dotted keys to nested maps, so that `db.url` is `url` in `db`. If a key has both a value and subkeys, the
/// value is used.
fn values(settings: &Settings) -> Value {
    let mut top = std::collections::BTreeMap::new();
    let rest = settings.iter().peekable();
    for (key, value) in rest {
        let Some((first, _)) = key.split_once('.') else {
            top.insert(key.clone(), Value::from(value.as_str()));
            continue;
        };
        if top.contains_key(first) {
            continue;
        }
        let inner = |(key, value): (&String, &String)| {
            let below = key.strip_prefix(first)?.strip_prefix('.')?;
            Some((below.to_owned(), value.clone()))
        };
        top.insert(first.to_owned(), values(&settings.iter().filter_map(inner).collect()));
    }
    Value::from(top)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(template: &str) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("t");
        fs::write(&path, template).unwrap();
        let settings = [("db.url", "x"), ("db.pool.max", "7"), ("log", "info"), ("log.a", "b")];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        rendered(&path, &settings).map_err(|problem| problem.text)
    }

    #[test]
    fn dotted_keys_become_nested_values() {
        assert_eq!(render("{{ db.url }} {{ db.pool.max|int + 1 }} {{ log }}\n").unwrap(), "x 8 info\n");
        assert_eq!(render("{% for k, v in db.pool|items %}{{ k }}={{ v }};{% endfor %}").unwrap(), "max=7;");
        assert_eq!(render("{{ db.none|default('d') }}{{ none.at.all|default('e') }}").unwrap(), "de");
    }

    #[test]
    fn a_missing_setting_is_reported_with_its_line() {
        let problem = render("a\n{{ db.none }}").unwrap_err();
        assert!(problem.contains(":2") || problem.contains("line 2"), "{problem}");
    }

    #[test]
    fn a_file_is_replaced_only_when_it_changes_and_keeps_its_mode() {
        let folder = tempfile::tempdir().unwrap();
        let (file, link) = (folder.path().join("f"), folder.path().join("l"));
        assert!(replace(&file, "one").unwrap());
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, NEW_MODE);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert!(!replace(&link, "one").unwrap());
        assert!(replace(&link, "two").unwrap());
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_to_string(&file).unwrap(), "two");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
    }
}
