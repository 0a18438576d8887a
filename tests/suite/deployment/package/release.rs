//! `tuning/package/release` and `cargo install`, in a copy of the repository. Neither compiles Ringkeeper here.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use support::command::run;
use support::needs;

use super::checkout::{Checkout, link_if_present};
use super::{LIMIT, PACKAGES, documented_commands, package};
use crate::command_line::assertions::{assert_contains, assert_failed, assert_lacks};

/// For tests in which the date of the commit has no effect.
const ANY_COMMIT_TIME: i64 = 1_800_000_000;
/// A wrapper for rustc that answers Cargo's questions about the toolchain, and compiles nothing.
const REFUSING_COMPILER: &str = r#"#!/bin/sh
case "$*" in *--emit=*) echo "asked to compile $CARGO_PKG_NAME" >&2; exit 1 ;; esac
exec "$@"
"#;

fn checksums(packages: &Path) -> String {
    fs::read_to_string(packages.join("SHA256SUMS")).expect("the build writes checksums")
}

#[test]
#[ignore = "needs other programs"]
fn a_release_has_the_same_bytes_in_another_place_and_damage_is_noticed() {
    needs::programs(&["dpkg-deb", "rpm2archive"]);
    let program = PACKAGES.join("root/usr/bin/ringkeeper");
    let commit_time = fs::metadata(program).expect("the build has a binary").mtime();
    let checkout = Checkout::new(".", commit_time);
    link_if_present(&PACKAGES.with_file_name("nfpm"), &checkout.path().join("target/nfpm"));

    let mut release = checkout.shell(r#"tuning/package/release --program "$PROGRAM""#);
    release.env("PROGRAM", env!("CARGO_BIN_EXE_ringkeeper"));
    release.envs([
        ("TZ", "JST-9"),
        ("LC_ALL", "C.UTF-8"),
        ("COLUMNS", "40"),
        ("RINGKEEPER_CONNECT", "127.0.0.1:1"),
        ("SOURCE_DATE_EPOCH", "1"),
    ]);
    run(&mut release, LIMIT).expect_success("release");

    let expected = checksums(&PACKAGES);
    assert_eq!(expected.lines().count(), 4, "{expected}");
    assert_eq!(checksums(&checkout.path().join("target/package")), expected);

    let incomplete = checkout.run("(cd target/package && touch root/usr/bin/new); tuning/package/check");
    assert_failed(&incomplete, "the deb differs from target/package/root");
    let damaged = checkout.run("truncate --size=-1 target/package/*.rpm; tuning/package/check");
    assert_failed(&damaged, "a file has changed since it was built");
}

#[test]
#[ignore = "needs other programs"]
fn the_rpm_does_not_name_the_build_host() {
    let mut query = needs::program("rpm");
    query.args(["--query", "--queryformat", "%{BUILDHOST}", "--package"]);
    query.arg(package("rpm"));
    assert_eq!(run(&mut query, LIMIT).expect_success("rpm").stdout, "localhost");
}

#[test]
#[ignore = "needs other programs"]
fn a_release_is_refused_while_the_tree_has_changes() {
    needs::programs(&["python3", "strip", "readelf", "dpkg-deb", "rpm2archive"]);
    let checkout = Checkout::new("tuning/package", ANY_COMMIT_TIME);

    let untracked = checkout.run("touch new.md; tuning/package/release");
    assert_failed(&untracked, "commit or remove these changes:\n?? new.md");
    let modified = checkout.run("rm new.md; echo >>tuning/package/zoo.cfg; tuning/package/release");
    assert_failed(&modified, "commit or remove these changes:\n M tuning/package/zoo.cfg");
}

#[test]
#[ignore = "needs other programs"]
fn the_packaged_manual_has_every_file_that_its_pages_link_to() {
    let manual = PACKAGES.join("root/usr/share/doc/ringkeeper");
    let mut find = needs::program("find");
    find.arg(&manual).args(["-name", "*.md"]);
    let pages = run(&mut find, LIMIT).expect_success("find").stdout;
    assert_contains(&pages, "docs/getting-started/installing.md");

    for page in pages.lines().map(Path::new) {
        let text = fs::read_to_string(page).expect("the page was listed");
        let folder = page.parent().expect("the page is in the manual");
        let relative = folder.strip_prefix(&manual).expect("the page is in the manual");
        let source_folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(relative);

        for rest in text.split("](").skip(1) {
            let link = rest.split([')', '#']).next().unwrap_or_default();
            let is_lost = source_folder.join(link).exists() && !folder.join(link).exists();
            assert!(!is_lost, "{} links to {link}", page.display());
        }
    }
}

/// Without the name of the package, Cargo stops with "multiple packages with binaries found".
#[test]
#[ignore = "needs other programs"]
fn the_documented_cargo_install_selects_the_package_and_accepts_its_lock_file() {
    let checkout = Checkout::new(".", ANY_COMMIT_TIME);
    let url = format!("file://{}", checkout.path().display());
    let wrapper = checkout.path().with_file_name("refusing-compiler");
    fs::write(&wrapper, REFUSING_COMPILER).expect("the test owns the directory");
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).expect("the test owns the file");

    // An offline Cargo does not clone, even from a file. This command clones, and fails before it needs a registry.
    let mut clone = checkout.shell(&format!("cargo install --git {url} missing-package"));
    clone.env("CARGO_NET_OFFLINE", "false");
    assert_failed(&run(&mut clone, LIMIT), "could not find `missing-package`");

    let mut install = checkout.shell(&documented_commands("From source").replace("URL", &url));
    install.env("RUSTC_WRAPPER", &wrapper);
    install.env("CARGO_TARGET_DIR", checkout.path().join("target"));
    install.env("CARGO_TERM_COLOR", "never");
    let finished = run(&mut install, LIMIT);

    assert_failed(&finished, "asked to compile");
    let selected = format!("Installing ringkeeper v{} ({url}", env!("CARGO_PKG_VERSION"));
    assert_contains(&finished.stderr, &selected);
    // Cargo reports this step when it departs from the lock file.
    assert_lacks(&finished.stderr, "Locking");
}
