//! A simulated operator for dynamic membership. It supplies each server's initial configuration, and sometimes replaces
//! the disk of a removed server.
//!
//! When a new configuration takes effect, each server stores it (`persist_members`) and reads it at its next start. A
//! server that has no configuration, or is not in its own, gets the current configuration plus its own line (`start`).
//! Sometimes a server gets its first configuration again, as in a container that generates it at every start.
//!
//! Invariant: a disk is replaced only if neither the current nor any proposed configuration includes the server, and
//! all other servers have stored the current one. A server with an older configuration would assume that the wiped
//! server still has its data. So would a leader that has not noticed the end of its connection, and might add it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use ids::Sid;
use server::replica::Replica;
use server::replica::member::Member;
use storage::disk::{Disk, DiskFile, OpenMode, Strategy, write_padded};
use support::random::Random;
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;
use zab::electorate::Electorate;

use super::line;
use crate::disk::SimDisk;
use crate::network::NodeId;

/// The directory in which a server stores its membership list.
const DIR: &str = "/conf";
const LIST: &str = "/conf/members";
const NEW_LIST: &str = "/conf/members.new";
/// The percentage of starts in which a removed server gets an empty disk, when that is safe.
const REPLACE_PERCENT: usize = 60;
/// The percentage of restarts in which a server gets its first configuration again.
const STALE_PERCENT: usize = 50;

/// The operator, shared by all servers. It learns of configuration changes as the servers report them.
pub type SharedOperator = Rc<RefCell<Operator>>;

/// Tracks the ensemble's configurations, and decides what each server starts with.
#[derive(Debug)]
pub struct Operator {
    current: Arc<EnsembleConfig>,
    /// The configurations proposed since the current one took effect.
    proposed: Vec<EnsembleConfig>,
    /// For the version of each proposed configuration: the one that its leader had committed.
    bases: BTreeMap<u64, Arc<EnsembleConfig>>,
    /// The configuration with which each server first started on its current disk.
    first: BTreeMap<NodeId, Arc<EnsembleConfig>>,
    /// An injected bug: servers ignore the committed configuration in their data.
    pub trusts_configuration: bool,
    /// The version of the configuration that each server has stored.
    written: Vec<u64>,
    /// The number of times that each server's disk has been replaced.
    replaced: Vec<u32>,
    /// The learners that each server last had a connection to.
    learners: Vec<Vec<Sid>>,
}

/// What a server starts with.
pub struct Start {
    /// The ensemble configuration.
    pub config: Arc<EnsembleConfig>,
    /// Whether the configuration must first be written to disk.
    pub is_new: bool,
    /// The data directory.
    pub base: PathBuf,
    /// Whether the server's previous data has been discarded.
    pub is_replaced: bool,
}

impl Operator {
    /// Creates an operator for `servers` servers, with the initial configuration `first`.
    pub fn new(servers: usize, first: Arc<EnsembleConfig>) -> Operator {
        let (written, replaced, learners) = (vec![0; servers], vec![0; servers], vec![Vec::new(); servers]);
        Operator {
            current: first,
            proposed: Vec::new(),
            bases: BTreeMap::new(),
            first: BTreeMap::new(),
            trusts_configuration: false,
            written,
            replaced,
            learners,
        }
    }

    /// Decides the configuration and data directory of a server that starts on `disk`.
    pub fn start(&mut self, node: NodeId, disk: &SimDisk, random: &mut Random) -> Start {
        let me = Sid::new(node as u64 + 1);
        let list = disk.map(LIST.as_ref()).ok();
        let list = list.map(|bytes| {
            let text = str::from_utf8(&bytes).expect("the list was written as text").trim_end_matches('\0');
            EnsembleConfig::parse(text).expect("the list is replaced atomically")
        });
        let was_removed = list.as_ref().is_some_and(|list| list.member(me).is_none());
        let is_replaced = was_removed && self.may_replace(node, me) && random.chance(REPLACE_PERCENT);
        self.replaced[node] += u32::from(is_replaced);
        let base = PathBuf::from(format!("/data{}", self.replaced[node]));
        let has_data = list.is_some() && !is_replaced;
        if !has_data {
            self.first.insert(node, self.list_for(node, me));
        } else if random.chance(STALE_PERCENT) {
            self.written[node] = 0;
            return Start { config: Arc::clone(&self.first[&node]), is_new: true, base, is_replaced };
        }
        match list.filter(|_| !was_removed) {
            Some(list) => Start { config: Arc::new(list), is_new: false, base, is_replaced },
            None => Start { config: self.list_for(node, me), is_new: true, base, is_replaced },
        }
    }

    fn may_replace(&self, node: NodeId, me: Sid) -> bool {
        let version = self.current.version();
        let counts = |config: &EnsembleConfig| config.member(me).is_some();
        let knows = |(other, written): (NodeId, &u64)| other == node || *written == version;
        let is_connected = self.learners.iter().any(|learners| learners.contains(&me));
        !is_connected
            && !counts(&self.current)
            && !self.proposed.iter().any(counts)
            && self.written.iter().enumerate().all(knows)
    }

    /// Returns the current configuration, with this server added if it is not a member.
    fn list_for(&self, node: NodeId, me: Sid) -> Arc<EnsembleConfig> {
        if self.current.member(me).is_some() {
            return Arc::new(self.current.with_version(0));
        }
        let joining = line(node, "participant");
        let change = MembershipChange { joining: Some(&joining), ..MembershipChange::default() };
        change.apply(&self.current, 0, 1).expect("every server has its own address")
    }

    /// Records that a leader has proposed a configuration while `base` was committed.
    pub fn on_proposed(&mut self, config: EnsembleConfig, base: Arc<EnsembleConfig>) {
        self.bases.insert(config.version(), base);
        self.proposed.push(config);
    }

    /// Checks the configurations with which a server votes. If the proposed one was never committed, the one before it
    /// is still in effect, and the server must require a quorum of that.
    ///
    /// # Panics
    /// If the server's committed configuration is older, and has other members.
    pub fn check_electorate(&self, node: NodeId, electorate: &Electorate) {
        let Some(base) = electorate.proposed().and_then(|proposed| self.bases.get(&proposed.version())) else { return };
        let committed = electorate.committed();
        assert!(
            committed.version() >= base.version() || committed.is_same_membership(base),
            "member lists: n{node} votes with the versions {:x?}, but the list in effect may be {:x}",
            electorate.versions(),
            base.version()
        );
    }

    /// Records which learners a server has a connection to.
    pub fn note_learners(&mut self, node: NodeId, member: &Member) {
        self.learners[node] = member.peer().handlers().map(|(_, handler)| handler.sid).collect();
    }

    fn on_committed(&mut self, config: EnsembleConfig) {
        if config.version() > self.current.version() {
            self.proposed.retain(|proposed| proposed.version() > config.version());
            self.current = Arc::new(config);
        }
    }
}

/// Atomically replaces the stored membership list.
///
/// # Errors
/// If a disk operation fails.
pub async fn write_list(disk: &SimDisk, text: &str) -> io::Result<()> {
    disk.create_dir(DIR.as_ref()).await?;
    let file = disk.open(NEW_LIST.as_ref(), OpenMode::Fresh, Strategy::Buffered).await?;
    write_padded(&file, text.as_bytes(), 0).await?;
    file.sync().await?;
    disk.rename(NEW_LIST.as_ref(), LIST.as_ref()).await?;
    disk.sync_dir(Path::new(DIR)).await
}

/// Stores the membership list whenever it changes, like `Housekeeping::save_config_changes`.
pub async fn persist_members(node: NodeId, disk: SimDisk, replica: Rc<RefCell<Replica>>, operator: SharedOperator) {
    let changed = Rc::clone(&replica.borrow().members_changed);
    loop {
        changed.wait().await;
        let (text, _) =
            replica.borrow().member().map(Member::config_to_save).expect("the server is an ensemble member");
        let config = EnsembleConfig::parse(&text).expect("the server writes a valid configuration");
        let version = config.version();
        operator.borrow_mut().on_committed(config);
        match write_list(&disk, &text).await {
            Ok(()) => operator.borrow_mut().written[node] = version,
            Err(error) => tracing::error!("cannot store the membership list: {error}"),
        }
    }
}
