//! Error messages that explain what is wrong with the directories and how to fix it.
//!
//! The commands in them can be pasted into a shell. They move files aside and never delete anything.

use std::path::{Path, PathBuf};

use config::Config;
use ids::Sid;
use process::error::RunError;
use storage::OsDisk;
use tuning::shell::quoted;
use zab::standing::{Damage, Evidence, Role, assess};

use super::copy::OtherMembers;
use super::data_paths::{DataPaths, is_same_dir};
use super::dir_check::{DirMismatch, ShortLog};
use super::epochs;
use super::load_error::LoadError;
use super::role::role;

/// Builds the messages for one server's directories.
#[derive(Clone, Copy)]
pub(crate) struct DirAdvice<'a> {
    /// The server's configuration.
    pub config: &'a Config,
    /// The paths of the current generation.
    pub paths: &'a DataPaths,
}

impl DirAdvice<'_> {
    /// Returns the complete message for a mismatch.
    pub(crate) fn on_mismatch(self, mismatch: &DirMismatch) -> String {
        let local = &self.config.local;
        let data = local.data_dir.display();
        let log = local.data_log_dir.display();
        let repair = self.repair_command();
        match mismatch {
            DirMismatch::Elsewhere { data_dir, log_dir } => self.on_elsewhere(data_dir, log_dir),
            DirMismatch::SharedLog { original } => self.on_shared_log(original),
            DirMismatch::OlderCopy { original } => self.on_older_copy(original),
            DirMismatch::CopyWithoutLog { original, log_dir } => self.on_copy_without_log(original, log_dir),
            DirMismatch::DifferentGeneration => format!(
                "the data in {data} and the log in {log} belong to different generations: one of them is an older \
                 copy. Restore the newer one{}",
                self.resync_suffix()
            ),
            DirMismatch::LogGone => format!(
                "{data} holds a server's data, but its log is not in {log}: check that the disk is mounted and that \
                 dataLogDir is correct. If the log is lost, this command reports what is missing and, after you \
                 confirm, lets the server start from its newest snapshot: {repair}{}",
                self.resync_suffix()
            ),
            DirMismatch::DataGone { previous_dir } => self.on_data_gone(previous_dir.as_deref()),
            DirMismatch::OtherLog => format!(
                "the log in {log} does not belong to the data in {data}: it is from another server, or from before a \
                 repair. Replace it with the correct log. If that log is lost, move this one aside and repair: {} && \
                 {repair}{}",
                self.move_log_aside(),
                self.resync_suffix()
            ),
            DirMismatch::OtherMember { member, me } => self.on_other_member(*member, *me),
            DirMismatch::EpochsGone => format!(
                "{} is missing, so this member does not know what it has promised. Restore the file{}",
                self.paths.register().display(),
                self.resync_suffix()
            ),
            DirMismatch::SnapshotGone { recorded } => format!(
                "the data in {data} consists of a snapshot at zxid {recorded}, as after a restore or an import, but {} \
                 does not have that snapshot. Put it back, or restore or import the data again after this command: {}",
                self.paths.snapshots().display(),
                self.move_data_aside()
            ),
        }
    }

    /// Returns the error with which a mismatch stops a server or a command.
    pub(crate) fn refuse(self, mismatch: &DirMismatch) -> RunError {
        RunError::DataDirectory(self.on_mismatch(mismatch).into())
    }

    /// Returns the message for a log that ends earlier than it once did.
    pub(crate) fn on_short_log(self, ShortLog { last, recorded }: ShortLog) -> String {
        format!(
            "the log in {} ends at zxid {last}, but this server had already reached {recorded}: the log is an older \
             copy, or its end was overwritten. Restore the newer one. If that is lost, this command reports what is \
             missing and, after you confirm, lets the server start: {}",
            self.config.local.data_log_dir.display(),
            self.repair_command()
        )
    }

    /// Returns the error with which such a log stops a server or a command.
    pub(crate) fn refuse_short_log(self, short_log: ShortLog) -> RunError {
        RunError::DataDirectory(self.on_short_log(short_log).into())
    }

    /// Returns the error with which a state that cannot be loaded stops a server or a command.
    pub(crate) fn refuse_load(self, error: LoadError) -> RunError {
        match error {
            LoadError::Log(_) if error.damage().is_some() => {
                RunError::Recovery(format!("{error}. {}", self.on_damage()).into())
            }
            _ => error.into(),
        }
    }

    /// Returns the advice for an unreadable log. A member is advised to resync first, because a repair loses writes
    /// that it has acknowledged.
    pub(crate) fn on_damage(self) -> String {
        let repair = self.repair_command();
        let disk = OsDisk::new();
        let evidence = Evidence {
            role: role(&disk, self.config, self.paths),
            epochs: epochs::peek(&disk, self.paths).unwrap_or_default(),
            damage: Some(Damage::Unreadable),
            ..Evidence::default()
        };
        if assess(evidence).is_ok() {
            return format!(
                "Recommended: start this member, which then fetches its state from the others; only if their data is \
                 lost too, repair it: {repair}"
            );
        }

        match self.fetch_from_others() {
            Some(fetch) => format!("Recommended: {fetch}; only if their data is lost too, repair it: {repair}"),
            None => format!("To repair it: {repair}"),
        }
    }

    /// Returns the message for a member's file copy whose log ends before its newest snapshot.
    pub(crate) fn on_short_member_copy(self) -> String {
        let introduction = match self.fetch_from_others() {
            Some(fetch) => format!("To rejoin the ensemble: {fetch}; otherwise, to"),
            None => "To".to_owned(),
        };
        format!(
            "the data in {} is a file copy of a member, and its log ends before the newest snapshot, so it may lack \
             writes that the member has acknowledged. {introduction} start an independent server or ensemble from \
             that snapshot: {}",
            self.config.local.data_dir.display(),
            self.command("detach")
        )
    }

    /// Returns the message for a standalone server that has a member's data.
    pub(crate) fn on_lost_member_list(self) -> String {
        format!(
            "{} holds the data of an ensemble member, but the configuration is that of a standalone server, which would \
             serve beside that ensemble. If zoo.cfg has lost its server.N lines, put all of them back. \
             To make this an independent server, which cannot rejoin with this data: {}",
            self.config.local.data_dir.display(),
            self.command("detach")
        )
    }

    /// Returns the message for a member whose log may have the writes of a standalone run.
    pub(crate) fn on_standalone_run(self) -> String {
        format!(
            "the member with the data in {} has run standalone, and its writes from that time could replace the \
             ensemble's. To keep this data, stop all members, run `ringkeeper recover` on this one, and start the others \
             without data{}",
            self.config.local.data_dir.display(),
            self.resync_suffix()
        )
    }

    /// Returns the message for a repaired member that cannot heal.
    pub(crate) fn on_repaired(self) -> String {
        format!(
            "the member with the data in {} has been repaired, and may lack writes that it has acknowledged. Start it \
             with `ringkeeper server` while the other voters are a quorum, and it fetches their state. If they are too \
             few, stop all members, run `ringkeeper recover` on the one that is furthest ahead, and start the others \
             without data. To see what this one has: {}",
            self.config.local.data_dir.display(),
            self.command("recover --dry-run")
        )
    }

    fn on_older_copy(self, original: &Path) -> String {
        let data = self.config.local.data_dir.display();
        let original = original.display();
        format!(
            "{data} is a copy of {original}, whose server is running or has later transactions. To use the latest \
             data, set dataDir={original} and its dataLogDir. To start an independent server from the copy, leaving \
             the original as it is: {}",
            self.command("detach")
        )
    }

    fn on_data_gone(self, previous_dir: Option<&Path>) -> String {
        let data = self.config.local.data_dir.display();
        let log = self.config.local.data_log_dir.display();
        let hint = previous_dir.map_or(String::new(), |dir| format!(" (it was in {})", dir.display()));
        format!(
            "{log} holds a server's log, but its data is not in {data}{hint}: check that the disk is mounted and that \
             dataDir is correct. If the data is lost, this command checks whether the log alone is sufficient: {}{}",
            self.repair_command(),
            self.resync_suffix()
        )
    }

    fn on_other_member(self, member: Sid, me: Sid) -> String {
        let member = member.to_u64();
        let me = me.to_u64();
        let data_dir = &self.config.local.data_dir;
        let my_id_file = data_dir.join("myid");
        format!(
            "{} holds the data of member {member}, but {} contains {me}. If one volume was cloned for the members of \
             a new ensemble, run `{}` on each of them. If the file was changed by mistake, write it back: echo \
             {member} > {}{}",
            data_dir.display(),
            my_id_file.display(),
            self.command("detach"),
            quoted(&my_id_file),
            self.resync_suffix()
        )
    }

    fn on_elsewhere(self, data_dir: &Path, log_dir: &Path) -> String {
        let local = &self.config.local;
        let settings = |data_dir: &Path, log_dir: &Path| {
            if is_same_dir(data_dir, log_dir) {
                format!("dataDir={} and no dataLogDir", data_dir.display())
            } else {
                format!("dataDir={} and dataLogDir={}", data_dir.display(), log_dir.display())
            }
        };
        let file = local.file.as_deref().unwrap_or(Path::new("zoo.cfg"));
        let mut text = format!(
            "the configuration has {}, but this server's data is in {} and its log is in {}. Starting with this \
             configuration would ignore them. Either change {} to {}",
            settings(&local.data_dir, &local.data_log_dir),
            data_dir.display(),
            log_dir.display(),
            file.display(),
            settings(data_dir, log_dir),
        );

        if is_same_dir(data_dir, &local.data_dir) {
            let from = DataPaths::within(data_dir, log_dir)
                .with_generation(self.paths.generation)
                .log();
            text.push_str(", or move the log while the server is stopped: ");
            text.push_str(&self.move_log(&from, &self.paths.log()));
        }
        text
    }

    fn on_shared_log(self, original: &Path) -> String {
        let local = &self.config.local;
        let data = local.data_dir.display();
        let log = local.data_log_dir.display();
        let other = original.display();
        let text = format!(
            "the log in {log} belongs to the server with dataDir={other}, not to the data in {data}. If {data} is a \
             copy, copy the log directory too, and set dataLogDir to that copy"
        );
        if !is_same_dir(original, &local.data_log_dir) {
            return format!("{text}. If {data} replaces {other}, stop that server and rename its dataDir");
        }

        // The log shares its directory with the old data, so that directory cannot be renamed.
        let identity = DataPaths::within(original, original).identity();
        format!(
            "{text}. If {data} replaces that dataDir, and was copied after its server had stopped, leave the log in \
             place and release it: mv -T {} {}",
            quoted(&identity),
            quoted(unused_sibling(&identity))
        )
    }

    fn on_copy_without_log(self, original: &Path, log_dir: &Path) -> String {
        let from = DataPaths::within(original, log_dir)
            .with_generation(self.paths.generation)
            .log();
        let to = quoted(self.paths.log());
        format!(
            "{} is a copy of {}, but its log in {} was not copied. Copy it too: mkdir -p {to} && cp -p {}/segment.* \
             {to}",
            self.config.local.data_dir.display(),
            original.display(),
            log_dir.display(),
            quoted(from)
        )
    }

    /// Returns the message for a member whose data lists `members`, none of which is in its configuration.
    pub(crate) fn on_other_members(self, members: &OtherMembers) -> String {
        let remedy = match members {
            OtherMembers::Committed(list) => format!("If that list is right, write it into the configuration ({list})"),
            OtherMembers::Unconfirmed { version } => format!(
                "That list may never have been committed. If other members serve, write the list in their \
                 /zookeeper/config into the configuration. Otherwise stop all members, and set dynamicConfigFile on \
                 each to a file with the same list, whose name ends in .dynamic.{version:x}"
            ),
        };
        format!(
            "the data in {} lists members at other addresses than the configuration, and with reconfigEnabled=true \
             this server may connect to them. {remedy}. If the data is a copy for a new ensemble, run this on each new \
             member: {}",
            self.config.local.data_dir.display(),
            self.command("detach")
        )
    }

    /// Returns the command that moves a log. For every generation except 0, the command moves only the segments,
    /// because the log's directory may also hold snapshots.
    fn move_log(self, from: &Path, to: &Path) -> String {
        let parent = to.parent().map_or(String::new(), quoted);
        let from = quoted(from);
        let to = quoted(to);
        match self.paths.generation {
            0 => format!("mkdir -p {parent} && mv -T {from} {to}"),
            _ => format!("mkdir -p {to} && mv {from}/segment.* {to}"),
        }
    }

    fn move_log_aside(self) -> String {
        let log = self.paths.log();
        self.move_log(&log, &unused_sibling(&log))
    }

    /// Returns the command that repairs this server's directories.
    pub(crate) fn repair_command(self) -> String {
        self.command("repair")
    }

    /// Returns the command line that runs `ringkeeper` with `arguments` and this server's configuration.
    pub(crate) fn command(self, arguments: &str) -> String {
        let local = &self.config.local;
        if let Some(file) = &local.file {
            return format!("ringkeeper {arguments} {}", quoted(file));
        }

        // Name the directories explicitly, so that the command works from any working directory and without the
        // server's options.
        let mut command = format!("ringkeeper {arguments} -DdataDir={}", quoted(&local.data_dir));
        if local.data_log_dir != local.data_dir {
            command.push_str(&format!(" -DdataLogDir={}", quoted(&local.data_log_dir)));
        }
        command
    }

    /// Returns the advice to take the state from the other members, or `None` if no other can have it.
    pub(crate) fn fetch_from_others(self) -> Option<String> {
        let step = match role(&OsDisk::new(), self.config, self.paths) {
            Role::Standalone | Role::Sufficient => return None,
            Role::Dispensable => "let this one fetch its state from them by starting it without data",
            // An empty member does not vote, so the others would elect no leader.
            Role::Necessary => {
                "stop them, run `ringkeeper recover` on the one that is furthest ahead, start that one, and start all \
                 others without data, this one after"
            }
        };
        Some(format!(
            "if the other members are healthy and up to date, {step}: {}",
            self.move_data_aside()
        ))
    }

    /// Returns the command that moves all of this server's data aside.
    pub(super) fn move_data_aside(self) -> String {
        let moves: Vec<String> = self
            .paths
            .bases()
            .iter()
            .map(|base| format!("mv -T {} {}", quoted(base), quoted(unused_sibling(base))))
            .collect();
        moves.join(" && ")
    }

    /// Returns the resync advice as a suffix for a command. The semicolon keeps that command intact if both are pasted.
    fn resync_suffix(self) -> String {
        self.fetch_from_others()
            .map_or(String::new(), |text| format!("; or better, {text}"))
    }
}

/// Returns an unused name next to `path`.
pub(crate) fn unused_sibling(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    (1..)
        .map(|number| path.with_file_name(format!("{name}.aside-{number}")))
        .find(|path| !path.exists())
        .expect("an unbounded sequence has an unused name")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: without a configuration file, the command used the default directories instead of this
    /// server's.
    #[test]
    fn the_repair_command_names_the_directories_if_there_is_no_config_file() {
        let mut config = config::load(None, &[]).unwrap().config;
        config.local.data_dir = "/my data".into();
        config.local.data_log_dir = "/log".into();
        let paths = DataPaths::new(&config);
        let advice = DirAdvice {
            config: &config,
            paths: &paths,
        };

        assert_eq!(
            advice.repair_command(),
            "ringkeeper repair -DdataDir='/my data' -DdataLogDir=/log"
        );
    }

    /// A repair makes a member lose writes that it has acknowledged.
    #[test]
    fn a_member_with_a_damaged_log_is_advised_to_resync_before_repairing() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        let data_dir = dir.path().display();
        std::fs::write(dir.path().join("myid"), "1").unwrap();

        let standalone = "";
        let ensemble = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";

        for members in [standalone, ensemble] {
            let zoo_cfg = format!("dataDir={data_dir}\nclientPort=2181\ninitLimit=5\nsyncLimit=2\n{members}");
            std::fs::write(&file, zoo_cfg).unwrap();
            let config = config::load(Some(&file), &[]).unwrap().config;
            let paths = DataPaths::new(&config);
            let advice = DirAdvice {
                config: &config,
                paths: &paths,
            };

            let text = advice.on_damage();

            let repair = text
                .find("ringkeeper repair ")
                .expect("repair is offered as a last resort");
            let advises_resync_first = text
                .find("let this one fetch its state")
                .is_some_and(|fetch| fetch < repair);
            assert_eq!(advises_resync_first, members == ensemble, "{text}");
        }
    }
}
