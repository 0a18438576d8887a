//! What the held files other than segments must contain, so that the store notices when one is overwritten in place.
//!
//! A small file is remembered completely, and can be written again from memory. Of a snapshot, only the trailer is.
//!
//! Invariant: a small file is the server's own only if it existed at the start, or the store has written it since. It
//! is not compared while the store writes it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use storage::held::Sample;

/// The expected contents, by path.
#[derive(Default)]
pub(super) struct Contents {
    files: RefCell<BTreeMap<PathBuf, State>>,
}

enum State {
    /// The store is writing the file.
    Changing,
    /// The file has to be read.
    Unread,
    Known(Rc<Sample>),
}

impl Contents {
    /// Returns whether the server has found or written a file at `path`.
    pub(super) fn is_own(&self, path: &Path) -> bool {
        self.files.borrow().contains_key(path)
    }

    /// Returns whether the file at `path` is the server's own, and its contents are yet to be [set](Contents::set).
    pub(super) fn is_unread(&self, path: &Path) -> bool {
        matches!(self.files.borrow().get(path), Some(State::Unread))
    }

    /// Returns what the file at `path` must contain, if that is known.
    pub(super) fn get(&self, path: &Path) -> Option<Rc<Sample>> {
        match self.files.borrow().get(path)? {
            State::Known(sample) => Some(Rc::clone(sample)),
            State::Changing | State::Unread => None,
        }
    }

    /// Records what the file at `path` must contain.
    pub(super) fn set(&self, path: &Path, sample: Sample) {
        self.set_state(path, State::Known(Rc::new(sample)));
    }

    /// Records that the server has found a file at `path`, unless it already knows one.
    pub(super) fn add(&self, path: &Path) {
        self.files.borrow_mut().entry(path.to_owned()).or_insert(State::Unread);
    }

    /// Runs an operation that writes the file at `path`.
    pub(super) async fn change<T>(&self, path: &Path, write: impl Future<Output = T>) -> T {
        self.set_state(path, State::Changing);
        let result = write.await;
        self.set_state(path, State::Unread);
        result
    }

    /// Forgets the files whose paths `is_kept` rejects.
    pub(super) fn retain(&self, is_kept: impl Fn(&Path) -> bool) {
        self.files.borrow_mut().retain(|path, _| is_kept(path));
    }

    fn set_state(&self, path: &Path, state: State) {
        self.files.borrow_mut().insert(path.to_owned(), state);
    }
}
