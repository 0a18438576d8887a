//! The permissions of new files. With the usual umask, other users could read passwords and protected values in them.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use support::client::Session;
use support::ensemble::{self, Ensemble};
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;

use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The name and the value of a znode.
const SECRET: &str = "the-launch-code";

fn mode_of(path: &Path) -> String {
    format!("{:o}", path.metadata().expect("it exists").mode() & 0o777)
}

fn files_with_secret(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("the test owns the directory") {
        let path = entry.expect("the test owns the directory").path();
        if path.is_dir() {
            found.extend(files_with_secret(&path));
        } else if String::from_utf8_lossy(&fs::read(&path).expect("the test owns the file")).contains(SECRET) {
            found.push(path);
        }
    }
    found
}

#[track_caller]
fn assert_secret_is_private(dir: &Path) {
    let files = files_with_secret(dir);
    assert!(!files.is_empty(), "no file in {} has the secret", dir.display());
    for file in files {
        assert_eq!(mode_of(&file), "600", "{}", file.display());
    }
}

#[test]
fn files_with_data_are_private() {
    let settings = Settings::new().line("ringkeeper.log.segmentSizeKb", 17_408);
    let mut server = Server::prepare(&under_test(), settings);
    let audit_file = server.directory().join("audit");
    server.change_settings(|settings| {
        let audited = settings.line("audit.enable", true);
        audited.line("ringkeeper.audit.file", audit_file.display())
    });
    server.restart();
    let mut session = Session::open(server.address());
    let created = session.create(&format!("/{SECRET}"), SECRET.as_bytes(), PERSISTENT);
    created.expect("a fresh server");
    server.terminate();

    let export = server.directory().join("export");
    let zoo_cfg = server.config_path();
    ringkeeper(&["export", &zoo_cfg.to_string_lossy()], Some(&export)).expect_success("export");
    assert_secret_is_private(&export);
    assert_secret_is_private(&server.data_dir());
    assert_eq!(mode_of(&audit_file), "600");

    let report = server.directory().join("report");
    ringkeeper(&["doctor", "--output", &report.to_string_lossy()], Some(&zoo_cfg)).expect_success("doctor");
    assert_eq!(mode_of(&report), "600");

    fs::remove_dir_all(server.data_dir()).unwrap();
    ringkeeper(&["import", &export.to_string_lossy()], Some(&zoo_cfg)).expect_success("import");
    assert_secret_is_private(&server.data_dir());
}

#[test]
fn a_private_configuration_stays_private_with_reconfig() {
    let settings = ensemble::Settings::new().line("reconfigEnabled", true);
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    let zoo_cfg = ensemble.member(0).config_path();
    fs::write(&zoo_cfg, "").unwrap();
    fs::set_permissions(&zoo_cfg, Permissions::from_mode(0o600)).unwrap();
    for member in 0..ensemble.size() {
        ensemble.spawn(member);
    }
    until("the member has rewritten its file", || {
        fs::read_to_string(&zoo_cfg).unwrap().contains("dynamicConfigFile=")
    });

    let text = fs::read_to_string(&zoo_cfg).unwrap();
    let (_, list) = text.trim_end().rsplit_once("dynamicConfigFile=").unwrap();
    for file in [zoo_cfg.with_extension("cfg.bak"), PathBuf::from(list), zoo_cfg] {
        assert_eq!(mode_of(&file), "600", "{}", file.display());
    }
}
