//! Decides at startup whether the configured member list or a newer one in the data applies.
//!
//! A configuration file can be older than the data for two reasons. It may be stale: the server crashed before it saved
//! a change, or a container has generated the original file again. The list in the data then applies. Or the operator
//! has edited it, for example after a majority was lost. The file then applies, as in ZooKeeper. To tell the two apart,
//! the server records two lists in its data directory: the last one without a version, which an operator wrote, and the
//! last one with a version, which it saved itself. A list is an edit if it differs from the record of the same version.
//!
//! The data has up to two lists: the committed one (`member_store::members`), and the last one in the tree, which
//! may only have been proposed. An edit replaces both.
//!
//! Invariant: an edit replaces only the lists that the data had when the edit was first seen. An edited list keeps its
//! own version, so a newer list that another member reports in an election still wins, as in ZooKeeper. One that is
//! older than the replaced list does not: its members may have been removed, and could elect a second leader.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::{ClientPort, Config, Membership};
use ids::Zxid;
use process::error::RunError;
use runtime::blocking::ThreadPool;
use storage::Disk;
use tree::tree::Tree;
use zab::change::check_loadable;
use zab::config::EnsembleConfig;

use crate::host::Host;
use crate::recovery::data_paths::DataPaths;
use crate::snapshot::config_in_tree;

/// Records the configured list, and removes `committed` and the list in `tree` if an edit has replaced them. Returns
/// the version of the newest removed list, or 0.
///
/// # Errors
/// An edit could not be recorded. It would then replace later lists too.
pub async fn apply_edits(
    disk: &impl Disk,
    config: &Config,
    paths: &DataPaths,
    tree: &mut Tree,
    committed: &mut Option<Arc<EnsembleConfig>>,
) -> Result<u64, RunError> {
    let Some(membership) = reconfigurable(config) else {
        return Ok(0);
    };
    let configured = parse(membership);
    let last = config_in_tree(tree);

    // A version with counter 0 does not come from a reconfiguration, so such a list is only an earlier configured one.
    // It is dropped, because a build that does not know the stored list records no edit of it.
    let tree_lacks_list = last.as_ref().is_none_or(|list| list.version() == 0);
    if tree_lacks_list {
        committed.take_if(|list| Zxid::from_u64(list.version()).counter() == 0);
    }

    // The newer lists in the data matter only if one of them has other members than the configured one.
    let newer: Vec<_> = committed
        .iter()
        .chain(&last)
        .filter(|list| list.version() > configured.version())
        .collect();
    let differs = newer.iter().any(|list| !list.is_same_membership(&configured));
    let versions: Vec<u64> = if differs {
        newer.iter().map(|list| list.version()).collect()
    } else {
        Vec::new()
    };
    let stored = versions.iter().copied().max();
    let replaced = versions
        .into_iter()
        .filter(|version| replaces(disk, membership, paths, *version))
        .max();

    if let Err(error) = record(disk, paths, configured.clone(), replaced.unwrap_or(0)).await {
        let problem = format!(
            "cannot record the member list in {}: {error}",
            file(paths, configured.version()).display()
        );
        if replaced.is_some() {
            let text = format!("{problem}; make room in that directory, so that the edit can apply");
            return Err(RunError::Fatal(text));
        }
        // A server must also start on a full disk.
        tracing::warn!("{problem}; later edits to the list may be ignored");
    }

    if let Some(replaced) = replaced {
        let stored = Zxid::from_u64(replaced);
        tracing::warn!(%stored, "the configured member list was edited: using it instead of the list in the data");
        committed.take_if(|list| list.version() <= replaced);
        if last.is_some_and(|list| list.version() <= replaced) {
            tree.set_config("", Zxid::ZERO, 0);
        }
    } else if let Some(stored) = stored {
        tracing::warn!(
            "the data has a newer member list than the configuration, and no edit was detected: using the list in the \
             data. To use another list, stop all members and set dynamicConfigFile to a file with that list, whose \
             name ends in .dynamic.{stored:x}"
        );
    }
    Ok(replaced.unwrap_or(0))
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
pub fn in_effect(
    disk: &impl Disk,
    config: &Config,
    membership: &Membership,
    committed: Option<Arc<EnsembleConfig>>,
) -> Arc<EnsembleConfig> {
    unless_replaced(disk, config, committed).unwrap_or_else(|| Arc::new(parse(membership)))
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
    names_client: bool,
) -> io::Result<PathBuf> {
    check_loadable(&list, voters_min(membership)).map_err(io::Error::other)?;
    let text = list.to_text();
    if let Err(error) = record(&H::disk(), &DataPaths::new(config), list, 0).await {
        tracing::warn!("cannot record the member list, so edits to it may be ignored: {error}");
    }

    let client = if names_client {
        ClientPort::Listed
    } else {
        let address = config.local.client_addresses.first().copied();
        ClientPort::Unlisted(address, config.local.client_port)
    };
    let file = file.to_owned();
    let rewrite = move || H::rewrite_config(&file, &text, client);
    ThreadPool::serial("members")
        .run(rewrite)
        .await
        .map_err(io::Error::other)?
}

/// Returns whether the configured list is an edit that replaces the list with version `stored` in the data.
pub fn replaces(disk: &impl Disk, membership: &Membership, paths: &DataPaths, stored: u64) -> bool {
    let Some(record) = Record::of(disk, membership, paths) else {
        return false;
    };
    let is_edited = !record.list.is_same_membership(&parse(membership));
    is_edited || stored <= record.replaced
}

/// Returns the version of the newest list that an edit of the configured one has replaced, at any start, or 0.
pub fn replaced_version(disk: &impl Disk, membership: &Membership, paths: &DataPaths) -> u64 {
    Record::of(disk, membership, paths).map_or(0, |record| record.replaced)
}

/// Records `list`, which has replaced the list with version `replaced` in the data (0 if none).
///
/// # Errors
/// The record could not be read or written. It is then unchanged.
async fn record(disk: &impl Disk, paths: &DataPaths, list: EnsembleConfig, replaced: u64) -> io::Result<()> {
    let read = disk.read_text_async(&file(paths, list.version())).await;
    let old = Record::parse(read)?.filter(|old| old.list.version() == list.version());
    let replaced = match old {
        Some(old) if old.list.is_same_membership(&list) => return Ok(()),
        // The data may no longer have the list that an earlier edit replaced.
        Some(old) => replaced.max(old.replaced),
        None => replaced,
    };

    let record = Record { list, replaced };
    record.write(disk, paths).await
}

/// Returns the configured membership if a reconfiguration may change it.
fn reconfigurable(config: &Config) -> Option<&Membership> {
    if config.ensemble.reconfig_enabled {
        config.membership.as_ref()
    } else {
        None
    }
}

fn parse(membership: &Membership) -> EnsembleConfig {
    EnsembleConfig::parse(&membership.text()).expect("the server list was validated")
}

/// Returns the file that records the lists with a version, or those without one.
fn file(paths: &DataPaths, version: u64) -> PathBuf {
    let extension = if version == 0 { "" } else { "saved" };
    paths.member_list().with_extension(extension)
}

/// A recorded list. The file has `replaced` in hexadecimal on its first line, and then the list.
struct Record {
    list: EnsembleConfig,
    /// The version of the list in the data that it replaced, or 0.
    replaced: u64,
}

impl Record {
    /// Reads the record that has the configured list's version.
    fn of(disk: &impl Disk, membership: &Membership, paths: &DataPaths) -> Option<Record> {
        let read = disk.read_text(&file(paths, membership.version));
        let record = Record::parse(read).ok().flatten()?;
        (record.list.version() == membership.version).then_some(record)
    }

    /// Parses what was read from the file. Returns `None` if it is missing or damaged.
    fn parse(read: io::Result<Vec<u8>>) -> io::Result<Option<Record>> {
        let parse = |bytes: &[u8]| {
            let (replaced, list) = str::from_utf8(bytes).ok()?.split_once('\n')?;
            Some(Record {
                list: EnsembleConfig::parse(list).ok()?,
                replaced: u64::from_str_radix(replaced, 16).ok()?,
            })
        };

        match read {
            Ok(bytes) => Ok(parse(&bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the file, atomically and durably.
    async fn write(&self, disk: &impl Disk, paths: &DataPaths) -> io::Result<()> {
        let new = paths.member_list().with_extension("tmp");
        let text = format!("{:x}\n{}\n", self.replaced, self.list.to_text());
        disk.write_text(&new, &text).await?;
        disk.rename(&new, &file(paths, self.list.version())).await?;
        disk.sync_dir(&paths.base).await
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use config::Define;
    use runtime::Executor;
    use storage::OsDisk;

    use super::*;

    const ONE: &str = "server.1=a:1:2;3";
    const TWO: &str = "server.1=a:1:2;3\nserver.2=b:1:2;3";
    const THREE: &str = "server.1=a:1:2;3\nserver.2=b:1:2;3\nserver.3=c:1:2;3";

    /// Returns the configuration of a member with `list` in the file of `version`.
    fn configure(dir: &tempfile::TempDir, list: &str, version: u64) -> (Config, DataPaths) {
        let name = if version == 0 {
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
    }

    /// Starts a member with `list` in the file of `version`, and [`THREE`] with version 9 in its data. Returns whether
    /// the configured list applies.
    fn is_used(dir: &tempfile::TempDir, list: &str, version: u64) -> bool {
        let (config, paths) = configure(dir, list, version);
        let mut tree = Tree::new(7, tree::tree::TreeOptions::default());
        tree.set_config(&format!("{THREE}\nversion=9"), Zxid::from_u64(9), 0);
        let mut committed = Some(Arc::new(EnsembleConfig::parse(THREE).unwrap().with_version(7)));
        let is_used = apply(&config, &paths, &mut tree, &mut committed) == 9;
        assert_eq!(committed.is_none(), is_used, "an edit replaces both lists");
        is_used
    }

    #[test]
    fn an_edit_applies_at_every_start_and_an_unedited_file_does_not() {
        for version in [0, 5] {
            let dir = tempfile::tempdir().unwrap();
            assert!(!is_used(&dir, TWO, version), "the first start");
            assert!(!is_used(&dir, TWO, version), "an unedited file");
            assert!(is_used(&dir, ONE, version), "an edit");
            assert!(is_used(&dir, ONE, version), "the start after an edit");
        }
    }

    #[test]
    fn the_replaced_version_is_kept_when_the_data_no_longer_has_that_list() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_used(&dir, TWO, 0));
        assert!(is_used(&dir, ONE, 0));

        for list in [ONE, TWO] {
            let (config, paths) = configure(&dir, list, 0);
            apply(&config, &paths, &mut Tree::new(7, Default::default()), &mut None);
            let membership = config.membership.as_ref().unwrap();
            assert_eq!(replaced_version(&OsDisk::new(), membership, &paths), 9);
        }
    }

    /// Regression: the list was edited during a downgrade, and the stored one returned with the next upgrade.
    #[test]
    fn a_stored_list_that_was_only_configured_yields_to_the_configuration() {
        for (version, is_kept) in [(1 << 32, false), (1 << 32 | 5, true)] {
            let dir = tempfile::tempdir().unwrap();
            let (config, paths) = configure(&dir, THREE, 0);
            let mut committed = Some(Arc::new(EnsembleConfig::parse(TWO).unwrap().with_version(version)));
            apply(&config, &paths, &mut Tree::new(7, Default::default()), &mut committed);
            assert_eq!(committed.is_some(), is_kept);
        }
    }

    /// The member was upgraded while it used a saved list, and a container then generates the original file again.
    #[test]
    fn a_list_that_was_never_recorded_is_not_an_edit() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_used(&dir, TWO, 5));
        assert!(!is_used(&dir, ONE, 0), "it would serve alone, next to its ensemble");
        assert!(!is_used(&dir, ONE, 4), "an older saved file");
    }
}
