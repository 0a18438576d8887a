//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

#![allow(non_upper_case_globals, reason = "the constants stand in for enum variants")]

use std::path::Path;

use crate::disk::Disk;
use crate::error::RepairError;
use crate::log::Log;
use crate::mem::MemDisk;

#[doc(hidden)]
impl RepairError {
    pub const Sound: RepairError = RepairError::NotDamaged;
}

#[doc(hidden)]
impl<D: Disk> Log<D> {
    pub fn look_at_disk(&self) -> bool {
        self.check_free_space()
    }

    pub fn is_short(&self) -> bool {
        self.is_low_on_space()
    }
}

#[doc(hidden)]
impl MemDisk {
    pub fn forgetful() -> MemDisk {
        Self::without_history()
    }

    pub fn heal(&self) {
        self.clear_faults();
    }

    pub fn vanish(&self, path: &Path) {
        self.remove_unrecorded(path);
    }
}
