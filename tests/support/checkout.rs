//! Locates files in the checkout from which the tests were built.

use std::path::{Path, PathBuf};

/// Returns the absolute form of a path that is relative to the root of the checkout.
pub(crate) fn path(relative: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(2).expect("this package is in tests/support");
    root.join(relative)
}
