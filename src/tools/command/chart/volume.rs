//! `chart check-volume`: checks a member's files before the server starts.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::{ArgAction, Args};
use output::errln;
use tempfile::NamedTempFile;

use super::release::{Release, without_client_ports};
use crate::error::CommandError;

/// The file in which the start script keeps the first list of a release that scales.
const FIRST_LIST: &str = "first-member-list";
/// The file with the list of a release that does not scale.
const FIXED_LIST: &str = "fixed-member-list";

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// This member's id.
    #[arg(long)]
    id: u8,
    #[command(flatten)]
    volume: Volume,
    /// The pod's member list, or nothing if the release scales.
    #[arg(long, value_name = "MEMBERS")]
    fixed_list: String,
    /// Whether to refuse a member list that the volume has not had.
    #[arg(long, action = ArgAction::Set)]
    checks: bool,
}

/// A member's directories.
#[derive(Debug, Args)]
pub(super) struct Volume {
    /// The server's dataDir.
    #[arg(long, value_name = "DIRECTORY")]
    pub data_dir: PathBuf,
    /// The server's dataLogDir.
    #[arg(long, value_name = "DIRECTORY")]
    pub log_dir: PathBuf,
}

impl Volume {
    /// Returns whether Ringkeeper has run on this volume.
    pub(super) fn has_own_data(&self) -> bool {
        self.data_dir.join("version-2/ringkeeper").is_dir()
    }

    /// Returns whether the next start will import ZooKeeper's data.
    pub(super) fn awaits_import(&self) -> bool {
        let is_imported = has_file(&self.log_dir, |name| name.ends_with(".ringkeeper-has-newer-data"));
        self.has_zookeeper_snapshot() && !is_imported
    }

    fn has_zookeeper_snapshot(&self) -> bool {
        has_file(&self.data_dir, |name| name.starts_with("snapshot."))
    }

    /// Returns the trimmed text of a file in `dataDir`, unless it is missing or empty.
    fn read(&self, name: &str) -> Option<String> {
        let text = fs::read_to_string(self.data_dir.join(name)).ok()?;
        Some(text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Replaces a file in `dataDir` durably.
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        fs::create_dir_all(&self.data_dir)?;
        let mut file = NamedTempFile::new_in(&self.data_dir)?;
        writeln!(file, "{text}")?;
        // A pod can get another user id, but keeps the volume's group.
        file.as_file().set_permissions(PermissionsExt::from_mode(0o644))?;
        file.as_file().sync_all()?;
        file.persist(self.data_dir.join(name))?;
        File::open(&self.data_dir)?.sync_all()
    }
}

/// Checks the volume, and records a fixed member list on it.
pub(super) fn run(arguments: &Arguments, release: &Release) -> Result<(), CommandError> {
    let volume = &arguments.volume;
    let fixed_list = without_client_ports(arguments.fixed_list.split_whitespace()).join("\n");
    if !volume.has_own_data() {
        check_foreign_files(volume, arguments.id, release)?;
    } else if arguments.checks {
        check_member_list(volume, &fixed_list, release)?;
    }

    let is_new = !fixed_list.is_empty() && volume.read(FIXED_LIST).as_ref() != Some(&fixed_list);
    // A member must also start on a full volume.
    if is_new && let Err(error) = volume.write(FIXED_LIST, &fixed_list) {
        errln!(
            "warning: cannot write {FIXED_LIST} in {}: {error}",
            volume.data_dir.display()
        );
    }
    Ok(())
}

/// Fails if the server would overlook data. The image's entry point notices Bitnami's folder.
fn check_foreign_files(volume: &Volume, id: u8, release: &Release) -> Result<(), String> {
    let outer = volume.data_dir.with_file_name("version-2");
    if release.bitnami.is_some() && outer.is_dir() {
        return Err(format!(
            "{} has data that is not Bitnami's. Remove the value bitnami, or move that folder away.",
            outer.display()
        ));
    }
    if let Some(owner) = volume.read("myid").filter(|owner| *owner != id.to_string()) {
        return Err(format!(
            "this volume belongs to member {owner}, but the pod is member {id}. The chart supports only minServerId=1."
        ));
    }

    let has_snapshot = volume.has_zookeeper_snapshot();
    if has_snapshot && !has_file(&volume.log_dir, |name| name.starts_with("log.")) {
        let text = "this volume has ZooKeeper's snapshot, but its log is missing. If ZooKeeper had a dataLogDir, set \
                    persistence.log.enabled=true. If it never had a client, install anew with bitnami=done and new claims.";
        return Err(text.to_owned());
    }
    // One of several members fetches the data instead.
    if !has_snapshot && release.is_migrating() && release.count == 1 {
        return Err(format!(
            "the claim data-{} has no data to take over. Set fullnameOverride as in Bitnami's release. For a new \
             installation, set bitnami=done.",
            release.pod(id)
        ));
    }
    Ok(())
}

/// Fails if the member list is not the one that the volume has had. Two lists could form two quorums.
fn check_member_list(volume: &Volume, fixed_list: &str, release: &Release) -> Result<(), String> {
    let scales = fixed_list.is_empty();
    if volume.read(FIRST_LIST).is_some() {
        let text = "the member list cannot become fixed again. Undo the change of scaling.enabled or bitnami.";
        return if scales { Ok(()) } else { Err(text.to_owned()) };
    }

    // After a takeover, the fixed list becomes the first one of a release that scales.
    let new_list = if scales {
        release.member_lines(release.count).join("\n")
    } else {
        fixed_list.to_owned()
    };
    match volume.read(FIXED_LIST) {
        Some(old_list) if old_list != new_list => Err(format!(
            "the member list is fixed. Undo the change of replicaCount or scaling.enabled. The list is:\n{old_list}"
        )),
        None if scales => Err("this volume has had a fixed member list. Set scaling.enabled=false.".to_owned()),
        Some(_) | None => Ok(()),
    }
}

/// Returns whether ZooKeeper's folder in `directory` has a file whose name is wanted.
fn has_file(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> bool {
    let mut entries = fs::read_dir(directory.join("version-2"))
        .into_iter()
        .flatten()
        .flatten();
    entries.any(|entry| is_wanted(&entry.file_name().to_string_lossy()))
}
