//! Files from templates: written when they would be otherwise than they are, whole or not at all.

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

use super::super::client_arguments::{ClientArguments, Problem};
use super::super::job::{Job, Told};
use super::Place;

/// Rights of a new file: settings may be secrets.
const NEW_MODE: u32 = 0o600;

/// Makes a file of a template and the settings, and runs a command when that has changed it.
///
/// Templates are written in Jinja: {{ db.url }} is the setting db.url, {% for name, value in db|items %} goes through those below db.
/// A setting that is missing is an error, unless the template has a default for it: {{ db.pool|default(10) }}.
#[derive(Debug, Args)]
pub(super) struct Render {
    #[command(flatten)]
    place: Place,
    /// The template's file.
    #[arg(value_name = "TEMPLATE")]
    template: PathBuf,
    /// The file to write. It keeps its rights; a new one is for its owner only. Without it the text is printed.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Goes on, and does it again when settings have changed.
    #[arg(long, requires = "to")]
    watch: bool,
    /// What to run when the file has changed.
    #[arg(last = true, value_name = "COMMAND", requires = "to")]
    command: Vec<String>,
}

pub async fn run(job: &mut Job<'_>, client: &ClientArguments, wish: &Render) -> Result<u8, Problem> {
    loop {
        let happened = job.client.happened();
        let (session, read) = (job.client, String::new);
        let settings = job.wait(async { wish.place.read(client, session, wish.watch).await.map(Some) }, read).await?;
        let ended = match rendered(&wish.template, &settings) {
            Ok(text) => put(job, wish, &text).await,
            Err(problem) => Err(problem),
        };
        if !wish.watch || job.is_signalled() {
            return ended;
        }
        match ended {
            // Somebody mends the settings, and it goes on.
            Err(problem) => errln!("error: {}; the file stays as it is until settings change", problem.text),
            Ok(0) => {}
            Ok(code) => errln!("warning: {:?} ended with {code}", wish.command[0]),
        }
        if let Err(code) = job.until_signalled(session.happened_since(happened)).await {
            return Ok(code);
        }
    }
}

async fn put(job: &mut Job<'_>, wish: &Render, text: &str) -> Result<u8, Problem> {
    let Some(to) = &wish.to else {
        outln!("{}", text.strip_suffix('\n').unwrap_or(text));
        return Ok(0);
    };
    let is_changed = replace(to, text).map_err(|error| Problem::from(format!("{}: {error}", to.display())))?;
    if is_changed && !wish.command.is_empty() { job.command(&wish.command, Told::default()).await } else { Ok(0) }
}

/// Puts a text into a file. False if it is there already.
fn replace(to: &Path, text: &str) -> std::io::Result<bool> {
    if fs::read(to).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(false);
    }
    // A link stays one.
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

fn rendered(template: &Path, settings: &Settings) -> Result<String, Problem> {
    let about = |problem: String| Problem::from(format!("{}: {problem}", template.display()));
    let source = fs::read_to_string(template).map_err(|error| about(error.to_string()))?;
    let mut environment = Environment::new();
    // `log.level|default("info")` is to work where nothing of `log` is set, too.
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment.set_formatter(|out, state, value| match value.is_undefined() {
        true => Err(ErrorKind::UndefinedError.into()),
        false => escape_formatter(out, state, value),
    });
    let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
    environment.set_syntax(syntax.expect("the usual marks differ from each other"));
    environment.render_str(&source, values(settings)).map_err(|error| about(with_cause(&error)))
}

/// `db.url` as `url` in `db`. What has a value and others below it is the value.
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
    fn dots_lead_down() {
        assert_eq!(render("{{ db.url }} {{ db.pool.max|int + 1 }} {{ log }}\n").unwrap(), "x 8 info\n");
        assert_eq!(render("{% for k, v in db.pool|items %}{{ k }}={{ v }};{% endfor %}").unwrap(), "max=7;");
        assert_eq!(render("{{ db.none|default('d') }}{{ none.at.all|default('e') }}").unwrap(), "de");
    }

    #[test]
    fn what_is_missing_is_told_with_its_place() {
        let problem = render("a\n{{ db.none }}").unwrap_err();
        assert!(problem.contains(":2") || problem.contains("line 2"), "{problem}");
    }

    #[test]
    fn a_file_is_replaced_only_when_it_changes_and_keeps_its_rights() {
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
