//! The register that stores a member's epochs and the number of its generation.
//!
//! Invariant: the epochs in memory are those that the register holds, or will hold after the first save.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use process::error::RunError;
use storage::{Disk, Register, RegisterError};
use zab::outbox::Epochs;

use super::own_files::OwnFiles;
use crate::recovery::data_paths::DataPaths;
use crate::recovery::epochs::{EpochRecord, open_register};

/// The epochs that a member has promised, and their file.
pub(super) struct EpochFile<D: Disk> {
    path: PathBuf,
    /// `None` if the file does not exist yet: the first save creates it.
    register: RefCell<Option<Rc<Register<D>>>>,
    epochs: Cell<Epochs>,
}

/// Opens the register, if it exists, and rewrites a damaged slot. Returns it with its value, if it has one.
pub(super) async fn open_and_repair<D: Disk>(
    disk: &D,
    paths: &DataPaths,
) -> Result<(Option<Register<D>>, Option<EpochRecord>), RunError> {
    let opened = open_register(disk, paths).await;
    let Some((register, record)) = opened.map_err(|error| RunError::Recovery(error.into()))? else {
        return Ok((None, None));
    };
    let repaired = register.restore_redundancy().await;
    repaired.map_err(|error| RunError::Recovery(error.into()))?;
    Ok((Some(register), record))
}

impl<D: Disk> EpochFile<D> {
    /// Begins with the `register` at `path`, if it exists, and the epochs that it holds or will hold.
    pub(super) fn new(path: PathBuf, register: Option<Register<D>>, epochs: Epochs) -> EpochFile<D> {
        EpochFile {
            path,
            register: RefCell::new(register.map(Rc::new)),
            epochs: Cell::new(epochs),
        }
    }

    /// Returns the epochs that were last saved.
    pub(super) fn epochs(&self) -> Epochs {
        self.epochs.get()
    }

    /// Returns whether the file has been created.
    pub(super) fn exists(&self) -> bool {
        self.register.borrow().is_some()
    }

    /// Returns what the file at `path` must contain, if it is this register.
    pub(super) fn contents_of(&self, path: &Path) -> Option<Vec<u8>> {
        let register = self.register.borrow();
        register.as_ref().filter(|_| path == self.path)?.contents()
    }

    /// Saves `record` atomically and durably.
    pub(super) async fn save(&self, disk: &D, own: &OwnFiles<D>, record: EpochRecord) -> Result<(), RegisterError> {
        let write = async { self.open_or_create(disk).await?.save(&record.encode()).await };
        own.change(&self.path, write).await?;
        self.epochs.set(record.epochs);
        Ok(())
    }

    /// Returns the register, and creates it on first use.
    pub(super) async fn open_or_create(&self, disk: &D) -> Result<Rc<Register<D>>, RegisterError> {
        let open = self.register.borrow().clone();
        if let Some(register) = open {
            return Ok(register);
        }
        let (register, _) = Register::open(disk, &self.path).await?;
        let register = Rc::new(register);
        self.register.replace(Some(Rc::clone(&register)));
        Ok(register)
    }

    /// Continues with the copy that has replaced the file.
    pub(super) async fn reopen(&self, disk: &D) -> io::Result<()> {
        let register = self.register.borrow().clone();
        if let Some(register) = register {
            let reopened = register.reopened(disk).await?;
            self.register.replace(Some(Rc::new(reopened)));
        }
        Ok(())
    }
}
