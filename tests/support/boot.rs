//! Tracks whether a test is waiting for a JVM to boot, so that its clients can leave the CPUs to that JVM.

use std::sync::atomic::{AtomicUsize, Ordering};

static BOOTING: AtomicUsize = AtomicUsize::new(0);

/// Exists while a ZooKeeper server has been started, but has not answered yet.
pub(crate) struct BootingJvm(());

impl BootingJvm {
    /// Records a boot until the value is dropped.
    pub(crate) fn new() -> Self {
        BOOTING.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// Returns whether any thread of this process waits for a JVM to boot.
    pub(crate) fn exists() -> bool {
        BOOTING.load(Ordering::Relaxed) > 0
    }
}

impl Drop for BootingJvm {
    fn drop(&mut self) {
        BOOTING.fetch_sub(1, Ordering::Relaxed);
    }
}
