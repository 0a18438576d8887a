//! A simulated operator for dynamic membership. It supplies each server's initial configuration, and sometimes replaces
//! the disk of a removed server.
//!
//! When a new configuration takes effect, each server saves it (`on_saved`) and gets it at its next start. A
//! server that has no configuration, or is not in its own, gets the current configuration plus its own line (`start`).
//! Sometimes a server gets its first configuration again, as in a container that generates it at every start.
//!
//! Invariant: a disk is replaced only if neither the current nor any proposed configuration includes the server, and
//! all other servers have stored the current one. A server with an older configuration would assume that the wiped
//! server still has its data. No leader may have a connection to the server either, because such a leader would assume
//! the same, and might add the server again.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use data_dir::recovery::data_paths::DataPaths;
use ids::Sid;
use server::replica::member::Member;
use storage::Disk as _;
use storage::mem::block_on;
use support::random::Random;
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;
use zab::electorate::Electorate;

use super::{PORT_SHIFT, QUORUM_PORT, line};
use crate::disk::SimDisk;
use crate::network::NodeId;

/// The operator, shared by all servers. It learns of configuration changes as the servers report them.
pub type SharedOperator = Rc<RefCell<Operator>>;

/// Tracks the ensemble's configurations, and decides what each server starts with.
#[derive(Debug)]
pub struct Operator {
    current: Arc<EnsembleConfig>,
    /// The configurations proposed since the current one took effect.
    proposed: Vec<EnsembleConfig>,
    /// For the version of each proposed configuration: the configuration that the proposing leader had committed.
    bases: BTreeMap<u64, Arc<EnsembleConfig>>,
    /// The configuration with which each server first started on its current disk.
    initial_configs: BTreeMap<NodeId, Arc<EnsembleConfig>>,
    /// For each server whose list was edited to add it again: the version that was in effect then. An edit replaces the
    /// lists in the data.
    edited_at: BTreeMap<NodeId, u64>,
    /// For each server: the version of the last configuration that a leader sent to it after the commit.
    received_versions: BTreeMap<NodeId, u64>,
    /// Whether a member has had other ports than its first ones.
    has_moved: bool,
    /// An injected bug: servers lose the committed configuration in their data at each start.
    pub trusts_configuration: bool,
    /// The percentage of restarts in which a server gets its first configuration again.
    pub stale_percent: usize,
    /// The percentage of starts in which a removed server gets an empty disk, when that is safe.
    pub replace_percent: usize,
    /// The configuration in each server's file.
    saved_configs: BTreeMap<NodeId, Arc<EnsembleConfig>>,
    /// The number of times that each server's disk has been replaced.
    disk_replacements: Vec<u32>,
    /// The learners that each server last had a connection to.
    learners: Vec<Vec<Sid>>,
}

/// What a server starts with.
pub struct Start {
    /// The ensemble configuration.
    pub config: Arc<EnsembleConfig>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether the server's previous data has been discarded.
    pub is_replaced: bool,
}

impl Operator {
    /// Creates an operator for `servers` servers, with the initial configuration `initial`.
    pub fn new(servers: usize, initial: Arc<EnsembleConfig>) -> Operator {
        let disk_replacements = vec![0; servers];
        let learners = vec![Vec::new(); servers];
        Operator {
            current: initial,
            proposed: Vec::new(),
            bases: BTreeMap::new(),
            initial_configs: BTreeMap::new(),
            edited_at: BTreeMap::new(),
            received_versions: BTreeMap::new(),
            has_moved: false,
            trusts_configuration: false,
            stale_percent: 50,
            replace_percent: 60,
            saved_configs: BTreeMap::new(),
            disk_replacements,
            learners,
        }
    }

    /// Decides the configuration and data directory of a server that starts on `disk`.
    pub fn start(&mut self, node: NodeId, disk: &SimDisk, random: &mut Random) -> Start {
        let sid = sid_of(node);
        let saved = self.saved_configs.get(&node).cloned();
        let was_removed = saved.as_ref().is_some_and(|list| list.member(sid).is_none());
        let is_replaced = was_removed && self.may_replace(node, sid) && random.chance(self.replace_percent);
        if is_replaced {
            self.disk_replacements[node] += 1;
            self.received_versions.remove(&node);
        }

        let data_dir = PathBuf::from(format!("/data{}", self.disk_replacements[node]));
        let saved = if is_replaced { None } else { saved };
        let config = match saved {
            // A container generates its first configuration again.
            Some(_) if random.chance(self.stale_percent) => Arc::clone(&self.initial_configs[&node]),
            Some(saved) if !was_removed => saved,
            // The operator edits the list of a removed server to add it again.
            Some(_) => {
                self.edited_at.insert(node, self.current.version());
                self.list_for(node, sid)
            }
            // The server starts on this disk for the first time.
            None => {
                self.initial_configs.insert(node, self.list_for(node, sid));
                Arc::clone(&self.initial_configs[&node])
            }
        };

        self.saved_configs.insert(node, Arc::clone(&config));
        if self.trusts_configuration {
            let committed_members = DataPaths::within(&data_dir, &data_dir).base.join("committed-members");
            // The file may not exist yet.
            _ = block_on(disk.mem().remove(&committed_members));
        }

        Start {
            config,
            data_dir,
            is_replaced,
        }
    }

    /// Edits the file with a server's saved list, so that it also has the member `joining`. The version stays.
    pub fn edit_saved_list(&mut self, node: NodeId, joining: &str) {
        let change = MembershipChange {
            joining: Some(joining),
            ..MembershipChange::default()
        };
        let saved = &self.saved_configs[&node];
        let voters_min = 1;
        let edited = change.apply(saved, saved.version(), voters_min);
        self.saved_configs.insert(node, edited.expect("the line is valid"));
    }

    /// Returns whether the disk of a removed server can be replaced without breaking this module's invariant.
    fn may_replace(&self, node: NodeId, sid: Sid) -> bool {
        let includes_server = |config: &EnsembleConfig| config.member(sid).is_some();
        let may_be_member = includes_server(&self.current) || self.proposed.iter().any(includes_server);
        let is_connected = self.learners.iter().any(|learners| learners.contains(&sid));

        let stored_version = |server| self.saved_configs.get(&server).map_or(0, |saved| saved.version());
        let mut others = (0..self.disk_replacements.len()).filter(|&server| server != node);
        let have_others_stored = others.all(|server| stored_version(server) == self.current.version());

        !may_be_member && !is_connected && have_others_stored
    }

    /// Returns the current configuration, with this server added if it is not a member.
    fn list_for(&self, node: NodeId, sid: Sid) -> Arc<EnsembleConfig> {
        if self.current.member(sid).is_some() {
            return Arc::new(self.current.with_version(0));
        }
        let joining = line(node, "participant");
        let change = MembershipChange {
            joining: Some(&joining),
            ..MembershipChange::default()
        };
        let version = 0;
        let voters_min = 1;
        change
            .apply(&self.current, version, voters_min)
            .expect("every server has its own address")
    }

    /// Records that a leader has proposed a configuration while `base` was committed.
    pub fn on_proposed(&mut self, config: EnsembleConfig, base: Arc<EnsembleConfig>) {
        self.has_moved |= config.to_text().contains(&format!(":{}:", QUORUM_PORT + PORT_SHIFT));
        self.bases.insert(config.version(), base);
        self.proposed.push(config);
    }

    /// Checks the configurations with which a server votes. If the proposed configuration was never committed, its
    /// predecessor is still in effect, and the server must require a quorum of the predecessor too.
    fn check_electorate(&self, node: NodeId, electorate: &Electorate) {
        let (_committed_version, Some(proposed)) = electorate.versions() else {
            return;
        };
        if self.received_versions.get(&node) == Some(&proposed) {
            return;
        }
        let Some(base) = self.bases.get(&proposed) else {
            return;
        };

        let committed = electorate.committed();
        let votes_with_file = self
            .saved_configs
            .get(&node)
            .is_some_and(|saved| saved.is_same_membership(committed));
        let is_edited = self.edited_at.get(&node) == Some(&base.version()) && votes_with_file;
        assert!(
            is_edited || committed.version() >= base.version() || committed.is_same_membership(base),
            "member lists: n{node} votes with the versions {:x?}, but the list in effect may be {:x}",
            electorate.versions(),
            base.version()
        );
    }

    /// Follows a member after each of its turns: its learners, its committed configuration, and what it votes with.
    ///
    /// # Panics
    /// If the member votes without a configuration that may be in effect.
    pub fn on_turn(&mut self, node: NodeId, member: &Member) {
        let peer = member.peer();
        self.learners[node] = peer.handlers().map(|(_, handler)| handler.sid).collect();
        let version = peer.config().version();
        if version > self.current.version() {
            self.proposed.retain(|proposed| proposed.version() > version);
            self.current = Arc::clone(peer.config());
        }

        let (_, proposed) = peer.electorate().versions();
        if peer.is_looking() {
            self.check_electorate(node, peer.electorate());
        } else if let Some(version) = proposed
            && peer.is_joining_leader()
            && self.was_committed(version)
        {
            self.received_versions.insert(node, version);
        }
    }

    /// Returns whether a configuration is in effect, or was in effect when a leader proposed another.
    fn was_committed(&self, version: u64) -> bool {
        self.current.version() == version || self.bases.values().any(|base| base.version() == version)
    }

    /// Returns whether a server may have missed a change of ports, and so cannot find the others without an edit of its
    /// list.
    pub fn may_have_missed_move(&self, node: NodeId) -> bool {
        let Some(saved) = self.saved_configs.get(&node) else {
            return false;
        };
        self.has_moved && saved.version() < self.current.version()
    }

    /// Returns whether the operator has edited a server's list to add it again, while a voter still lacked the
    /// configuration in effect. A server that has since saved another list does not count.
    pub fn has_edited_too_early(&self) -> bool {
        self.edited_at.iter().any(|(node, &version)| {
            // An edited list has no version.
            let has_edited_list = self.saved_configs[node].version() == 0;
            has_edited_list && self.has_voter_before(version)
        })
    }

    /// Returns whether a voter has saved a configuration that is older than `version`.
    fn has_voter_before(&self, version: u64) -> bool {
        self.saved_configs.iter().any(|(&node, saved)| {
            let is_voter = self.current.voters().contains(&sid_of(node));
            let has_version = saved.version() > 0;
            is_voter && has_version && saved.version() < version
        })
    }

    /// Returns whether a voter that only an uncommitted reconfig adds has a longer log than all others.
    pub fn has_joiner_ahead(&self, last_stored: impl Fn(NodeId) -> u64) -> bool {
        let longest_log = |config: &EnsembleConfig| {
            let nodes = config.voters().iter().map(|sid| sid.to_u64() as usize - 1);
            nodes.map(&last_stored).max()
        };
        self.proposed
            .iter()
            .any(|proposed| longest_log(proposed) > longest_log(&self.current))
    }

    /// Records that a server has saved a configuration in its file.
    pub fn on_saved(&mut self, node: NodeId, list: &EnsembleConfig) {
        self.saved_configs.insert(node, Arc::new(list.clone()));
    }
}

fn sid_of(node: NodeId) -> Sid {
    Sid::new(node as u64 + 1)
}
