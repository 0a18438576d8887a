//! Returns unused memory to the operating system. The executable chooses the allocator, so it supplies the function.

use std::sync::OnceLock;

static RELEASE: OnceLock<fn()> = OnceLock::new();

/// Registers the function that makes the allocator release its free memory. Only the first call has an effect.
pub fn set_release(release: fn()) {
    let _ = RELEASE.set(release);
}

/// Calls the registered function, if any. This can take hundreds of milliseconds, so it must not run on an executor.
pub(crate) fn release() {
    if let Some(release) = RELEASE.get() {
        release();
    }
}
