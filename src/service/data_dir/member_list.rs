//! Decides at startup whether the configured member list or a newer one in the data applies.
//!
//! The data can have a newer list than the configuration file for two reasons:
//!
//! - The file is stale, because the server crashed before it saved a change, or because a container has generated the
//!   original file again. The list in the data then applies.
//! - The operator has edited the file, for example after a majority was lost. The file then applies, as in ZooKeeper.
//!
//! To tell the two cases apart, the server keeps *records* of its lists in its data directory (`RecordFile`). The
//! configured list is an *edit* if its members differ from those in the record with the same version.
//!
//! The data has up to two lists: the committed one (`member_store::members`), and the last one in the tree, which
//! may only have been proposed. An edit replaces both.
//!
//! Invariant: an edit replaces only the lists that the data had when the edit was first seen. A newer list that another
//! member reports in an election still wins, as in ZooKeeper. A reported list that is older than the replaced one does
//! not win: its members may have been removed, and could elect a second leader. `replaced` has the exception.

mod record;
mod replaced;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::{ClientPort, ClientPorts, Config, Endpoint, LocalSettings, Membership};
use ids::{Sid, Zxid};
use process::error::RunError;
use runtime::blocking::ThreadPool;
use storage::Disk;
use tree::tree::Tree;
use zab::change::check_loadable;
use zab::config::EnsembleConfig;

use crate::host::Host;
use crate::recovery::data_paths::DataPaths;
use crate::snapshot::{config_in_tree, erase_config_in_tree};
use record::{Record, RecordFile};
pub use replaced::ReplacedVersions;

/// Records the configured list, and removes `committed` and the list in `tree` if an edit has replaced them. Returns
/// the versions of the removed lists.
///
/// # Errors
/// An edit could not be recorded. Without a record, the same edit would replace newer lists at every later start.
pub async fn apply_edits(
    disk: &impl Disk,
    config: &Config,
    paths: &DataPaths,
    tree: &mut Tree,
    committed: &mut Option<Arc<EnsembleConfig>>,
) -> Result<ReplacedVersions, RunError> {
    let Some(membership) = reconfigurable(config) else {
        return Ok(ReplacedVersions::default());
    };
    let configured = configured_list(membership);
    let in_tree = config_in_tree(tree);

    // A list's version is the zxid of the reconfiguration that created it, and no transaction has zxid counter 0. A
    // stored list with counter 0 therefore came from an earlier configuration file. Drop that list and use the current
    // file: an edit would go undetected if the record is missing, as after a start on a full disk.
    let tree_lacks_list = in_tree.as_ref().is_none_or(|list| list.version() == 0);
    if tree_lacks_list {
        committed.take_if(|list| Zxid::from_u64(list.version()).counter() == 0);
    }

    let conflicting = conflicting_versions(&configured, committed.iter().chain(&in_tree));
    let replaced_version = conflicting
        .iter()
        .copied()
        .filter(|version| replaces(disk, membership, paths, *version))
        .max();
    record_configured(disk, paths, configured, replaced_version).await?;

    let Some(replaced_version) = replaced_version else {
        if let Some(newest_version) = conflicting.iter().max() {
            tracing::warn!(
                "the data has a newer member list than the configuration, and no edit was detected: using the list in \
                 the data. To use another list, stop all members and set dynamicConfigFile to a file with that list, \
                 whose name ends in .dynamic.{newest_version:x}"
            );
        }
        return Ok(ReplacedVersions::default());
    };

    tracing::warn!(
        stored = %Zxid::from_u64(replaced_version),
        "the configured member list was edited: using it instead of the list in the data"
    );
    let removed = committed.take_if(|list| list.version() <= replaced_version);
    if in_tree.is_some_and(|list| list.version() <= replaced_version) {
        erase_config_in_tree(tree);
    }
    Ok(ReplacedVersions::new(
        replaced_version,
        removed.as_deref(),
        membership.my_id,
    ))
}

/// Returns the versions of the lists in the data that are newer than the configured one. Returns none if
/// all those lists have the configured members, because there is no conflict then.
fn conflicting_versions<'a>(
    configured: &EnsembleConfig,
    in_data: impl Iterator<Item = &'a Arc<EnsembleConfig>>,
) -> Vec<u64> {
    let newer: Vec<_> = in_data.filter(|list| list.version() > configured.version()).collect();
    if newer.iter().all(|list| list.is_same_membership(configured)) {
        return Vec::new();
    }
    newer.iter().map(|list| list.version()).collect()
}

/// Records the configured list at startup. A failure is fatal only if the list is an edit that replaces another.
async fn record_configured(
    disk: &impl Disk,
    paths: &DataPaths,
    configured: EnsembleConfig,
    replaced_version: Option<u64>,
) -> Result<(), RunError> {
    let files = RecordFile::all_for(configured.version());
    let Err(error) = record(disk, paths, files, configured, replaced_version).await else {
        return Ok(());
    };

    let problem = format!("cannot record the member list in {}: {error}", paths.base.display());
    if replaced_version.is_some() {
        let text = format!("{problem}; make room in that directory, so that the edit can apply");
        return Err(RunError::Fatal(text));
    }
    // A server must also start on a full disk.
    tracing::warn!("{problem}; later edits to the list may be ignored");
    Ok(())
}

/// Returns `list`, which is from the data, if it is newer than the configured one and no edit has replaced it.
pub fn unless_replaced(
    disk: &impl Disk,
    config: &Config,
    list: Option<Arc<EnsembleConfig>>,
) -> Option<Arc<EnsembleConfig>> {
    let membership = reconfigurable(config)?;
    let list = list?;
    let paths = DataPaths::new(config);
    let applies = list.version() > membership.version && !replaces(disk, membership, &paths, list.version());
    applies.then_some(list)
}

/// Returns the committed list with which a member starts, given the one in its data.
pub(crate) fn in_effect(
    disk: &impl Disk,
    config: &Config,
    membership: &Membership,
    committed: Option<Arc<EnsembleConfig>>,
) -> Arc<EnsembleConfig> {
    unless_replaced(disk, config, committed).unwrap_or_else(|| Arc::new(configured_list(membership)))
}

/// Returns the minimum number of voters. With standalone mode enabled, a single one would restart as a standalone
/// server.
pub fn voters_min(membership: &Membership) -> usize {
    if membership.standalone_enabled { 2 } else { 1 }
}

/// Records `list`, and saves it in the configuration `file`. Returns the path of the list.
///
/// # Errors
/// A file cannot be written, or the member could not start with the list, which a ZooKeeper leader may have accepted.
/// The configuration is then unchanged.
pub async fn save<H: Host>(
    config: &Config,
    membership: &Membership,
    file: &Path,
    list: EnsembleConfig,
) -> io::Result<PathBuf> {
    check_loadable(&list, voters_min(membership)).map_err(io::Error::other)?;
    let text = list.to_text();
    let disk = H::disk();
    let paths = DataPaths::new(config);
    // The list that the configuration still has keeps its record until the rewrite has succeeded.
    record_saved(&disk, &paths, &[RecordFile::latest_for(list.version())], &list).await;

    let ports = client_ports(&config.local, &list, membership.my_id);
    let file = file.to_owned();
    let rewrite = move || H::rewrite_config(&file, &text, ports);
    let rewritten = ThreadPool::serial("members").run(rewrite).await;
    let list_path = rewritten.map_err(io::Error::other)??;

    record_saved(&disk, &paths, RecordFile::all_for(list.version()), &list).await;
    Ok(list_path)
}

/// Returns where the ports of member `me` are configured once `list` is saved. If its line has no client port of either
/// kind, the member keeps those that it has, so that it can start again.
fn client_ports(local: &LocalSettings, list: &EnsembleConfig, me: Sid) -> ClientPorts {
    let lists_plaintext = list.member(me).is_some_and(|own| own.client.is_some());
    let lists_secure = list.secure_clients().contains_key(&me);
    if lists_plaintext || lists_secure {
        let place = |is_listed| {
            if is_listed {
                ClientPort::Listed
            } else {
                ClientPort::Unset
            }
        };
        return ClientPorts::new(place(lists_plaintext), place(lists_secure));
    }

    let place = |endpoint: Option<Endpoint>| match endpoint {
        Some((addresses, port)) => ClientPort::Unlisted(addresses.first().copied(), port),
        None => ClientPort::Unset,
    };
    let open = local.open_ports();
    ClientPorts::new(place(open.plaintext), place(open.secure))
}

/// Records a list that a running member saves. A failure is only logged.
async fn record_saved(disk: &impl Disk, paths: &DataPaths, files: &[RecordFile], list: &EnsembleConfig) {
    if let Err(error) = record(disk, paths, files, list.clone(), None).await {
        tracing::warn!("cannot record the member list, so edits to it may be ignored: {error}");
    }
}

/// Returns whether the data has a record of the configured list, as it was before any edit.
pub(crate) fn is_recorded(disk: &impl Disk, membership: &Membership, paths: &DataPaths) -> bool {
    Record::read(disk, membership, paths).is_some()
}

/// Returns whether the configured list is an edit that replaces the list with `data_version` in the data.
pub fn replaces(disk: &impl Disk, membership: &Membership, paths: &DataPaths, data_version: u64) -> bool {
    let Some(record) = Record::read(disk, membership, paths) else {
        return false;
    };
    let is_edited = !record.list.is_same_membership(&configured_list(membership));
    let was_replaced_at_earlier_start = data_version <= record.replaced_version;
    is_edited || was_replaced_at_earlier_start
}

/// Returns the version of the newest list that an edit has replaced at this or an earlier start, or 0 if no list was
/// replaced or the record cannot be read.
pub fn replaced_version(disk: &impl Disk, membership: &Membership, paths: &DataPaths) -> u64 {
    Record::read(disk, membership, paths).map_or(0, |record| record.replaced_version)
}

/// Records `list` in `files`, with the version of the list in the data that it has replaced, if any. The first of those
/// files that has a list with the same version supplies the previous record.
///
/// # Errors
/// A file could not be read or written. That file is then unchanged.
async fn record(
    disk: &impl Disk,
    paths: &DataPaths,
    files: &[RecordFile],
    list: EnsembleConfig,
    replaced_version: Option<u64>,
) -> io::Result<()> {
    let mut stored = Vec::new();
    for file in files {
        let read = disk.read_text_async(&file.path(paths)).await;
        stored.push(Record::from_read(read)?.filter(|record| record.list.version() == list.version()));
    }

    let replaced_now = replaced_version.unwrap_or(0);
    let replaced_version = match stored.iter().flatten().next() {
        Some(previous) if previous.list.is_same_membership(&list) => previous.replaced_version,
        // Keep the highest version that any edit has replaced. The data may no longer contain that list, but the list
        // must still lose if another member reports it in an election.
        Some(previous) => replaced_now.max(previous.replaced_version),
        None => replaced_now,
    };

    let record = Record { list, replaced_version };
    for (file, previous) in files.iter().zip(stored) {
        if !previous.is_some_and(|previous| previous.is_same(&record)) {
            record.write(disk, paths, *file).await?;
        }
    }
    Ok(())
}

/// Returns the configured membership if a reconfiguration may change it.
fn reconfigurable(config: &Config) -> Option<&Membership> {
    if config.ensemble.reconfig_enabled {
        config.membership.as_ref()
    } else {
        None
    }
}

/// Returns the list in the configuration, without its secure client addresses.
pub(crate) fn configured_list(membership: &Membership) -> EnsembleConfig {
    EnsembleConfig::parse(&membership.text_without_secure_clients()).expect("the server list was validated")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use config::Define;
    use ids::Epoch;
    use runtime::Executor;
    use storage::OsDisk;

    use super::*;
    use crate::recovery::copy::members_to_dial;

    const ONE_MEMBER: &str = "server.1=a:1:2;3";
    const TWO_MEMBERS: &str = "server.1=a:1:2;3\nserver.2=b:1:2;3";
    const THREE_MEMBERS: &str = "server.1=a:1:2;3\nserver.2=b:1:2;3\nserver.3=c:1:2;3";

    /// The version of a list that an operator wrote.
    const UNVERSIONED: u64 = 0;
    /// The version of a list that the server saved, which is older than both lists in the data.
    const SAVED_VERSION: u64 = 5;
    const COMMITTED_VERSION: u64 = 7;
    const TREE_VERSION: u64 = 9;

    fn empty_tree() -> Tree {
        let hash_seed = 7;
        Tree::new(hash_seed, tree::tree::TreeOptions::default())
    }

    fn versioned(list: &str, version: u64) -> Arc<EnsembleConfig> {
        Arc::new(EnsembleConfig::parse(list).unwrap().with_version(version))
    }

    /// Returns the configuration of a member with `list` in the file of `version`.
    fn configure(dir: &tempfile::TempDir, list: &str, version: u64) -> (Config, DataPaths) {
        let name = if version == UNVERSIONED {
            "members".to_owned()
        } else {
            format!("zoo.cfg.dynamic.{version:x}")
        };
        let dir = dir.path();
        let members = dir.join(name);
        fs::write(&members, list).unwrap();
        fs::write(dir.join("myid"), "1").unwrap();
        let file = dir.join("zoo.cfg");
        let settings = "reconfigEnabled=true\nstandaloneEnabled=false\ninitLimit=5\nsyncLimit=2";
        fs::write(&file, format!("{settings}\ndynamicConfigFile={}", members.display())).unwrap();

        let data_dir = Define::parse(&format!("dataDir={}", dir.display()));
        let config = config::load(Some(&file), &[data_dir]).unwrap().config;
        let paths = DataPaths::new(&config);
        fs::create_dir_all(&paths.base).unwrap();
        (config, paths)
    }

    fn apply(config: &Config, paths: &DataPaths, tree: &mut Tree, committed: &mut Option<Arc<EnsembleConfig>>) -> u64 {
        Executor::new(None)
            .unwrap()
            .run(apply_edits(&OsDisk::new(), config, paths, tree, committed))
            .unwrap()
            .newest()
    }

    /// Starts a member with `list` in the file of `version`, and [`THREE_MEMBERS`] in its data. Returns whether the
    /// configured list applies.
    fn starts_with_list(dir: &tempfile::TempDir, list: &str, version: u64) -> bool {
        let (config, paths) = configure(dir, list, version);
        let mut tree = empty_tree();
        let text = format!("{THREE_MEMBERS}\nversion={TREE_VERSION:x}");
        tree.set_config(&text, Zxid::from_u64(TREE_VERSION), 0);
        let mut committed = Some(versioned(THREE_MEMBERS, COMMITTED_VERSION));

        let is_replaced = apply(&config, &paths, &mut tree, &mut committed) == TREE_VERSION;
        assert_eq!(committed.is_none(), is_replaced, "an edit replaces both lists");
        is_replaced
    }

    #[test]
    fn an_edit_applies_at_every_start_and_an_unedited_file_does_not() {
        for version in [UNVERSIONED, SAVED_VERSION] {
            let dir = tempfile::tempdir().unwrap();
            assert!(!starts_with_list(&dir, TWO_MEMBERS, version), "the first start");
            assert!(!starts_with_list(&dir, TWO_MEMBERS, version), "an unedited file");
            assert!(starts_with_list(&dir, ONE_MEMBER, version), "an edit");
            assert!(starts_with_list(&dir, ONE_MEMBER, version), "the start after an edit");
        }
    }

    /// Regression: a volume snapshot started with the first configuration, and then served as its original.
    #[test]
    fn a_stale_configuration_starts_only_on_the_host_that_the_data_lists() {
        let dir = tempfile::tempdir().unwrap();
        let (config, paths) = configure(&dir, TWO_MEMBERS, UNVERSIONED);
        let starts_on = |host: &str| {
            let mut tree = empty_tree();
            let text = format!("server.1={host}:4:5;3\nserver.2=y:4:5;3\nversion={TREE_VERSION:x}");
            tree.set_config(&text, Zxid::from_u64(TREE_VERSION), 0);
            members_to_dial(&OsDisk::new(), &config, &tree).is_none()
        };
        assert!(!starts_on("a"), "the data has never run with this configuration");

        apply(&config, &paths, &mut empty_tree(), &mut None);
        assert!(starts_on("a"));
        assert!(!starts_on("x"));
    }

    /// Regression: the plaintext port was written back, and stayed open or collided with the secure one.
    #[test]
    fn a_line_with_only_a_secure_port_closes_the_plaintext_one() {
        let dir = tempfile::tempdir().unwrap();
        let (config, _) = configure(&dir, TWO_MEMBERS, UNVERSIONED);
        let ports_after = |line| client_ports(&config.local, &versioned(line, SAVED_VERSION), Sid::new(1));

        let tls_only = ClientPorts::new(ClientPort::Unset, ClientPort::Listed);
        assert_eq!(ports_after("server.1=a:1:2;;3"), tls_only);
        let kept = ClientPorts::new(ClientPort::Unlisted(None, 3), ClientPort::Unset);
        assert_eq!(ports_after("server.1=a:1:2"), kept);
    }

    /// Records a later list, as `save` does before it fails to rewrite the configuration.
    fn save_only_the_record(dir: &tempfile::TempDir) {
        let (_, paths) = configure(dir, TWO_MEMBERS, SAVED_VERSION);
        let list = Arc::unwrap_or_clone(versioned(THREE_MEMBERS, COMMITTED_VERSION));
        let files = [RecordFile::latest_for(COMMITTED_VERSION)];
        let disk = OsDisk::new();
        let recording = record(&disk, &paths, &files, list, None);
        Executor::new(None).unwrap().run(recording).unwrap();
    }

    #[test]
    fn a_list_that_could_not_be_saved_hides_no_edit() {
        let dir = tempfile::tempdir().unwrap();
        for (list, applies) in [(TWO_MEMBERS, false), (ONE_MEMBER, true)] {
            for _ in 0..2 {
                assert_eq!(starts_with_list(&dir, list, SAVED_VERSION), applies, "{list}");
                save_only_the_record(&dir);
            }
        }
    }

    #[test]
    fn the_replaced_version_is_kept_when_the_data_no_longer_has_that_list() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!starts_with_list(&dir, TWO_MEMBERS, UNVERSIONED));
        assert!(starts_with_list(&dir, ONE_MEMBER, UNVERSIONED));

        for list in [ONE_MEMBER, TWO_MEMBERS] {
            let (config, paths) = configure(&dir, list, UNVERSIONED);
            apply(&config, &paths, &mut empty_tree(), &mut None);
            let membership = config.membership.as_ref().unwrap();
            assert_eq!(replaced_version(&OsDisk::new(), membership, &paths), TREE_VERSION);
        }
    }

    /// Regression: the list was edited during a downgrade, and the stored one returned with the next upgrade.
    #[test]
    fn a_stored_list_that_was_only_configured_yields_to_the_configuration() {
        let configured = Zxid::new(Epoch::new(1), 0);
        let reconfigured = Zxid::new(Epoch::new(1), 5);

        for (version, is_kept) in [(configured, false), (reconfigured, true)] {
            let dir = tempfile::tempdir().unwrap();
            let (config, paths) = configure(&dir, THREE_MEMBERS, UNVERSIONED);
            let mut committed = Some(versioned(TWO_MEMBERS, version.to_u64()));
            apply(&config, &paths, &mut empty_tree(), &mut committed);
            assert_eq!(committed.is_some(), is_kept);
        }
    }

    /// The member was upgraded while it used a saved list, and a container then generates the original file again.
    #[test]
    fn a_list_that_was_never_recorded_is_not_an_edit() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!starts_with_list(&dir, TWO_MEMBERS, SAVED_VERSION));
        assert!(
            !starts_with_list(&dir, ONE_MEMBER, UNVERSIONED),
            "it would serve alone, next to its ensemble"
        );
        assert!(
            !starts_with_list(&dir, ONE_MEMBER, SAVED_VERSION - 1),
            "an older saved file"
        );
    }
}
