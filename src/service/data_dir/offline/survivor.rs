//! Opens the data of a stopped member for `ringkeeper recover`, and saves its new epochs.
//!
//! Invariant: the epochs register is changed with a single write. A crash leaves either the old epochs and ensemble id,
//! or the new ones. A repaired member may vote again only after that write.

use config::{Config, Membership};
use ids::Zxid;
use output::cause::with_cause;
use process::error::RunError;
use storage::DirLock;
use tree::tree::Tree;
use zab::electorate::Electorate;
use zab::outbox::Epochs;
use zab::standing::{Occasion, Refusal, assess};

use crate::host::Host;
use crate::member_list;
use crate::member_store::MemberStore;
use crate::recovery::advice::DirAdvice;
use crate::recovery::data_paths::DataPaths;
use crate::recovery::findings::Findings;
use crate::recovery::identity::{Identity, IdentityFile};
use crate::recovery::{WriteMode, check_directories, copy, lock, open_unchanged, strategy};
use crate::snapshot::config_in_tree;

/// The data of a stopped member. The member cannot start while this value exists.
pub struct Survivor<H: Host> {
    /// Its last transaction.
    pub last: Zxid,
    /// Its number of znodes.
    pub nodes: usize,
    /// The member lists with which it would start.
    pub electorate: Electorate,
    /// Whether its vote would count without a recovery.
    pub counts: bool,
    is_repaired: bool,
    store: MemberStore<H::Disk>,
    _locks: Vec<DirLock>,
}

impl<H: Host> Survivor<H> {
    /// Locks and loads the data of the member with this configuration.
    ///
    /// # Errors
    /// The member is running, has no data, or could not start with its data.
    pub async fn open(config: &Config, membership: &Membership) -> Result<Self, RunError> {
        let disk = H::disk();
        let paths = DataPaths::new(config);
        // Check before locking too, because locking creates files.
        if check_directories(&disk, config, &paths).await?.is_new {
            return Err(no_data(config));
        }

        let locks = if H::NEEDS_LOCKS {
            lock(&paths, config)?
        } else {
            Vec::new()
        };
        let checked = check_directories(&disk, config, &paths).await?;
        let paths = &checked.paths;
        let advice = DirAdvice { config, paths };
        let findings = Findings::gather(&disk, config, &checked).await?;
        let evidence = findings.evidence;
        if let Some(damage) = evidence.damage {
            return Err(findings.refuse(Refusal::CannotHeal(damage), advice));
        }
        let standing = assess(evidence);
        if standing == Err(Refusal::RanStandalone) {
            tracing::warn!(
                "this member has run standalone. Recovering it keeps its writes from that time, and loses every write \
                 that the ensemble made meanwhile, even if the other members report lower zxids"
            );
        }
        let (store, tree) = Self::load(&disk, advice, &checked.identity_file).await?;
        let electorate = Self::load_electorate(&disk, config, membership, &store, &tree).await?;
        Ok(Survivor {
            last: tree.last_zxid(),
            nodes: tree.node_count(),
            electorate,
            counts: !evidence.is_repaired && standing.is_ok_and(|standing| standing.counts(Occasion::default())),
            is_repaired: evidence.is_repaired,
            store,
            _locks: locks,
        })
    }

    /// Loads the state without repairing it, and checks that the member could start with it.
    async fn load(
        disk: &H::Disk,
        advice: DirAdvice<'_>,
        identity_file: &IdentityFile<H::Disk>,
    ) -> Result<(MemberStore<H::Disk>, Tree), RunError> {
        let config = advice.config;
        let strategy = strategy(config.local.storage.strategy);
        let (store, tree, _) = open_unchanged::<H>(disk, advice, identity_file, WriteMode::dense(strategy))
            .await
            .map_err(|error| advice.refuse_load(error))?;

        if tree.last_zxid() == Zxid::ZERO || store.epochs().are_blank() {
            return Err(no_data(config));
        }
        if let Some(members) = copy::members_to_dial(disk, config, &tree) {
            return Err(RunError::DataDirectory(advice.on_other_members(&members).into()));
        }
        Ok((store, tree))
    }

    /// Returns the member lists with which the member would start.
    async fn load_electorate(
        disk: &H::Disk,
        config: &Config,
        membership: &Membership,
        store: &MemberStore<H::Disk>,
        tree: &Tree,
    ) -> Result<Electorate, RunError> {
        let committed = if config.ensemble.reconfig_enabled {
            store.committed_members().await?
        } else {
            None
        };
        let proposed = member_list::unless_replaced(disk, config, config_in_tree(tree));
        let in_effect = member_list::in_effect(disk, config, membership, committed);
        Ok(Electorate::new(in_effect, proposed))
    }

    /// Returns the saved epochs.
    pub fn epochs(&self) -> Epochs {
        self.store.epochs()
    }

    /// Replaces the saved epochs, atomically and durably.
    ///
    /// # Errors
    /// The register cannot be written.
    pub async fn save(&self, epochs: Epochs) -> Result<(), RunError> {
        if let Err(error) = self.store.save_epochs(epochs).await {
            let text = format!("{}; run the command again", with_cause(&error));
            return Err(RunError::DataDirectory(text.into()));
        }
        self.accept_repair().await
    }

    /// Lets a repaired member vote with its remaining data. It must have the epochs of a recovered member.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub async fn accept_repair(&self) -> Result<(), RunError> {
        if !self.is_repaired {
            return Ok(());
        }
        let disk = H::disk();
        let mut identity_file = IdentityFile::open(&disk, self.store.paths().identity()).await?;
        let identity = Identity {
            reached: self.last,
            is_repaired: false,
            ..identity_file.identity.clone().unwrap_or_default()
        };
        identity_file.save(&disk, identity).await
    }
}

fn no_data(config: &Config) -> RunError {
    let dir = config.local.data_dir.display();
    let text = format!(
        "there is no usable data in {dir}: run recover on a member that has data. If no member has any, restore a \
         backup"
    );
    RunError::DataDirectory(text.into())
}
