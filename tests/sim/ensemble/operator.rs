//! Who looks after members that change: gives each server the list that it starts with and, when it was removed, another
//! disk now and then.
//!
//! Flow       others are in force -> each server writes them down (`keep_list`) -> its next start reads them. A server whose
//!            list does not name it, or that has none, gets the members in force with its own line (`start`).
//! Invariant  a disk is replaced only where no configuration that is in force, or may come to be, counts on it, and when all
//!            others have written down those in force: one with an older list takes it for a member that remembers.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use ids::Sid;
use server::replica::Replica;
use server::replica::member::Member;
use storage::disk::{Disk, DiskFile, Open, Strategy, write_padded};
use support::random::Random;
use zab::change::Change;
use zab::config::EnsembleConfig;

use super::line;
use crate::disk::SimDisk;
use crate::network::NodeId;

/// Where a server's list is.
const DIR: &str = "/conf";
const LIST: &str = "/conf/members";
const NEW_LIST: &str = "/conf/members.new";
/// Of a hundred starts of removed servers, how many are from nothing, where they may be.
const REPLACED: usize = 60;

/// One for all servers: what it knows was true when they said it.
pub type SharedOperator = Rc<RefCell<Operator>>;

/// See the head of the file.
#[derive(Debug)]
pub struct Operator {
    in_force: Arc<EnsembleConfig>,
    /// What leaders have proposed since.
    proposed: Vec<EnsembleConfig>,
    /// Version of each server's list.
    written: Vec<u64>,
    /// Disks that each server has had before the present one.
    replaced: Vec<u32>,
}

/// What a server starts with.
pub struct Start {
    /// Its list.
    pub config: Arc<EnsembleConfig>,
    /// Whether the list is to be written down first.
    pub is_new: bool,
    /// Where its data is.
    pub base: PathBuf,
    /// Whether there is nothing of what it had.
    pub is_replaced: bool,
}

impl Operator {
    /// Of so many servers, some of them members.
    pub fn new(servers: usize, first: Arc<EnsembleConfig>) -> Operator {
        Operator { in_force: first, proposed: Vec::new(), written: vec![0; servers], replaced: vec![0; servers] }
    }

    /// A server starts on this disk.
    pub fn start(&mut self, node: NodeId, disk: &SimDisk, random: &mut Random) -> Start {
        let me = Sid::new(node as u64 + 1);
        let list = disk.map(LIST.as_ref()).ok();
        let list = list.map(|bytes| {
            let text = str::from_utf8(&bytes).expect("it was written as text").trim_end_matches('\0');
            EnsembleConfig::parse(text).expect("it is replaced as a whole")
        });
        let was_removed = list.as_ref().is_some_and(|list| list.member(me).is_none());
        let is_replaced = was_removed && self.may_replace(node, me) && random.chance(REPLACED);
        self.replaced[node] += u32::from(is_replaced);
        let base = PathBuf::from(format!("/data{}", self.replaced[node]));
        match list.filter(|_| !was_removed) {
            Some(list) => Start { config: Arc::new(list), is_new: false, base, is_replaced },
            None => Start { config: self.list_for(node, me), is_new: true, base, is_replaced },
        }
    }

    fn may_replace(&self, node: NodeId, me: Sid) -> bool {
        let version = self.in_force.version();
        let counts = |config: &EnsembleConfig| config.member(me).is_some();
        let knows = |(other, written): (NodeId, &u64)| other == node || *written == version;
        !counts(&self.in_force) && !self.proposed.iter().any(counts) && self.written.iter().enumerate().all(knows)
    }

    /// The members in force and, if it is none of them, this server.
    fn list_for(&self, node: NodeId, me: Sid) -> Arc<EnsembleConfig> {
        if self.in_force.member(me).is_some() {
            return Arc::new(self.in_force.with_version(0));
        }
        let joining = line(node, "participant");
        let change = Change { joining: Some(&joining), ..Change::default() };
        change.apply(&self.in_force, 0, 1).expect("every server has its own address")
    }

    /// A leader proposes other members.
    pub fn hear_proposed(&mut self, config: EnsembleConfig) {
        self.proposed.push(config);
    }

    fn hear_in_force(&mut self, config: EnsembleConfig) {
        if config.version() > self.in_force.version() {
            self.proposed.retain(|proposed| proposed.version() > config.version());
            self.in_force = Arc::new(config);
        }
    }
}

/// Writes a list down, in the place of the one before.
///
/// # Errors
/// What the disk says.
pub async fn write_list(disk: &SimDisk, text: &str) -> io::Result<()> {
    disk.create_dir(DIR.as_ref()).await?;
    let file = disk.open(NEW_LIST.as_ref(), Open::Fresh, Strategy::Buffered).await?;
    write_padded(&file, text.as_bytes(), 0).await?;
    file.sync().await?;
    disk.rename(NEW_LIST.as_ref(), LIST.as_ref()).await?;
    disk.sync_dir(Path::new(DIR)).await
}

/// As `Housekeeping::keep_members`: writes changed members down.
pub async fn keep_list(node: NodeId, disk: SimDisk, replica: Rc<RefCell<Replica>>, operator: SharedOperator) {
    let changed = Rc::clone(&replica.borrow().members_changed);
    loop {
        changed.wait().await;
        let (text, _) = replica.borrow().member().map(Member::written_members).expect("it is a member");
        let config = EnsembleConfig::parse(&text).expect("members write it right");
        let version = config.version();
        operator.borrow_mut().hear_in_force(config);
        match write_list(&disk, &text).await {
            Ok(()) => operator.borrow_mut().written[node] = version,
            Err(error) => tracing::error!("the members could not be written down: {error}"),
        }
    }
}
