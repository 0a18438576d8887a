//! The files that build the image, and the commands that the image accepts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::command::run;
use tempfile::TempDir;

use super::{Container, LIMIT, USER, instructions, instructions_of, package_file};
use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::exit_code;
use crate::command_line::suggested_commands::install_script;

/// The shell's exit code for a command that does not exist.
const NOT_FOUND: i32 = 127;

fn checkout_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// Returns the value of an option of the image's health check, without its unit.
pub(crate) fn health_check_option(name: &str, unit: &str) -> u64 {
    let instruction = instructions("HEALTHCHECK").remove(0);
    let prefix = format!("--{name}=");
    let value = instruction.split(' ').find_map(|word| word.strip_prefix(&prefix));
    let number = value.and_then(|value| value.strip_suffix(unit)?.parse().ok());
    number.unwrap_or_else(|| panic!("no {prefix} in {unit:?}: {instruction}"))
}

#[test]
fn both_containerfiles_have_the_same_last_stage() {
    let last_stage = |name: &str| {
        let text = fs::read_to_string(package_file(name)).unwrap();
        text[text.rfind("\nFROM ").unwrap()..].to_owned()
    };
    assert_eq!(last_stage("Containerfile"), last_stage("Containerfile.release"));
}

#[test]
fn the_containerfiles_use_nothing_that_the_classic_builder_rejects() {
    for name in ["Containerfile", "Containerfile.release"] {
        let instructions = instructions_of(name, "");
        for instruction in instructions.iter().filter(|line| !line.starts_with('#')) {
            for feature in ["--chmod", "--link", "--mount", "--start-interval", "<<"] {
                assert!(!instruction.contains(feature), "{name}: {instruction}");
            }
        }
    }
}

/// Runs the step of the Containerfile `name` that fills `/image`, in a context that has only `files`. Returns that
/// directory.
fn fill_image(name: &str, files: &[&str]) -> TempDir {
    let context = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    for file in files {
        let path = context.path().join(file);
        fs::create_dir_all(path.parent().expect("the path has a parent")).expect("the test owns the directory");
        fs::write(&path, "").expect("the test owns the directory");
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("the test owns the file");
    }

    let image = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let steps = instructions_of(name, "RUN");
    let step = steps.iter().find(|step| step.contains(" /image"));
    let script = step.expect("a step fills /image").replace(" /image", r#" "$0""#);
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).arg(image.path()).current_dir(&context);
    run(&mut shell, LIMIT).expect_success(name);
    image
}

#[test]
fn both_images_get_the_programs_and_the_license_for_every_user() {
    let in_checkout = [
        "LICENSE",
        "tuning/package/docker-entrypoint.sh",
        "tuning/package/seccomp.json",
    ];
    for file in in_checkout {
        assert!(checkout_file(file).exists(), "{file}");
    }
    let in_archive = [
        "bin/ringkeeper",
        "share/doc/ringkeeper/LICENSE",
        "share/doc/ringkeeper/THIRD-PARTY-LICENSES.txt",
        "share/ringkeeper/container/docker-entrypoint.sh",
        "share/ringkeeper/seccomp.json",
    ];
    let after_compiling = [&in_checkout[..], &["target/release/ringkeeper"]].concat();
    let from_source = fill_image("Containerfile", &after_compiling);
    let from_archive = fill_image("Containerfile.release", &in_archive);

    let mode = |image: &Path, file: &str| fs::metadata(image.join(file)).unwrap().permissions().mode() & 0o777;
    for image in [from_source.path(), from_archive.path()] {
        assert_eq!(mode(image, "usr/bin/ringkeeper"), 0o755);
        assert_eq!(mode(image, "docker-entrypoint.sh"), 0o755);
        assert_eq!(mode(image, "usr/share/ringkeeper/seccomp.json"), 0o644);
        assert_eq!(mode(image, "usr/share/doc/ringkeeper/LICENSE"), 0o644);
    }
}

#[test]
fn the_labels_have_the_license_and_the_build_arguments() {
    let labels = instructions("LABEL").join(" ");
    assert_contains(&labels, &format!("image.licenses=\"{}\"", env!("CARGO_PKG_LICENSE")));
    assert_contains(&labels, "image.version=\"$VERSION\"");
    assert_contains(&labels, "image.revision=\"$REVISION\"");
    assert_eq!(instructions("ARG"), ["VERSION", "REVISION"]);
}

/// Regression: the classic builder copied `.git` and `target`, because it reads only the file at the root.
#[test]
fn the_build_context_lacks_what_git_ignores() {
    let dockerignore = fs::read_to_string(checkout_file(".dockerignore")).unwrap();
    let patterns: Vec<&str> = dockerignore.lines().collect();
    assert!(patterns.contains(&".git"));

    for line in fs::read_to_string(checkout_file(".gitignore")).unwrap().lines() {
        // Without a leading slash, git matches a name at every depth. Docker needs `**` for that.
        let name = line.trim_end_matches('/');
        let pattern = name.strip_prefix('/').map_or(format!("**/{name}"), str::to_owned);
        assert!(patterns.contains(&&*pattern), "add {pattern} to .dockerignore");
    }
}

/// Regression: with the engine's defaults of 30 s and three retries, Swarm needed 30 s to form an ensemble.
#[test]
fn the_health_check_is_frequent_and_as_tolerant_as_the_engines_default() {
    let interval_s = health_check_option("interval", "s");
    assert!(interval_s <= 5);
    assert!(interval_s * health_check_option("retries", "") >= 3 * 30);
}

/// Regression: these commands ended with "not found".
#[test]
#[ignore = "needs root"]
fn options_and_subcommands_need_no_program_name() {
    let container = Container::new();
    container.install_binary();
    let start = |words: &[&str]| run(&mut container.command(&[], words), LIMIT);
    let output = |words: &[&str]| start(words).expect_success(words[0]).stdout;

    assert_contains(&output(&["--help"]), "Usage: ringkeeper [OPTIONS] <COMMAND>");
    assert_contains(&output(&["help"]), "Usage: ringkeeper [OPTIONS] <COMMAND>");
    assert_contains(&output(&["--version"]), env!("CARGO_PKG_VERSION"));
    assert_contains(&output(&["version"]), env!("CARGO_PKG_VERSION"));
    // `export` is also a command of the shell.
    for subcommand in ["server", "status", "export", "check-config"] {
        let usage = format!("Usage: ringkeeper {subcommand} ");
        assert_contains(&output(&[subcommand, "--help"]), &usage);
    }
    assert!(!container.path("data").exists(), "help creates no files");

    assert_exit(&start(&["--unknown"]), exit_code::USAGE, "--unknown");
    assert_exit(&start(&["unknown"]), NOT_FOUND, "unknown: not found");
}

#[test]
#[ignore = "needs root"]
fn the_short_form_of_server_gets_the_configuration_and_the_user() {
    let container = Container::new();
    let stub = r#"echo "$(id -un) ${RINGKEEPER_LOG:-} ${RINGKEEPER_LOG_FORMAT:-} $*""#;
    install_script(&container.path("bin/ringkeeper"), stub);
    let output = |words: &[&str]| run(&mut container.command(&[], words), LIMIT).stdout;

    let server = format!("server -Da=b {}\n", container.path("conf/zoo.cfg").display());
    assert_eq!(output(&["server", "-Da=b"]), format!("{USER}   {server}"));
    for [first, second, third] in [
        ["--log-level", "debug", "--log-format=json"],
        ["--log-level=debug", "--log-format", "json"],
    ] {
        let words = [first, second, third, "server", "-Da=b"];
        assert_eq!(output(&words), format!("{USER} debug json {server}"));
    }
}

#[test]
#[ignore = "needs root"]
fn a_program_of_a_derived_image_takes_precedence_over_a_subcommand() {
    let container = Container::new();
    install_script(&container.path("bin/backup"), r#"echo "own $1""#);
    assert_eq!(container.run_with_stub(&[], &["backup", "a"]).stdout, "own a\n");
}
