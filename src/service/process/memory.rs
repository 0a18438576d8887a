//! Returns unused memory to the operating system. The executable chooses the allocator, so it supplies the functions.

use std::sync::OnceLock;

use runtime::blocking::ThreadPool;
use tree::tree::Tree;

/// A tree with fewer znodes is freed in about a millisecond.
const DISCARD_ON_THREAD_NODES_MIN: usize = 10_000;

static RELEASE: OnceLock<fn()> = OnceLock::new();
static COLLECT: OnceLock<fn()> = OnceLock::new();

/// Registers the function that makes the allocator release its free memory. Only the first call has an effect.
pub fn set_release(release: fn()) {
    let _ = RELEASE.set(release);
}

/// Registers the function behind [`collect`]. Only the first call has an effect.
pub fn set_collect(collect: fn()) {
    let _ = COLLECT.set(collect);
}

/// Frees a tree that has been replaced. A large one is freed on another thread, if one can be started.
pub fn discard(tree: Tree) {
    if tree.node_count() >= DISCARD_ON_THREAD_NODES_MIN {
        drop(ThreadPool::serial("memory").spawn(move || drop(tree)));
    }
}

/// Replaces `tree` with an empty one, and frees the old contents through [`discard`].
pub fn discard_contents(tree: &mut Tree) {
    let empty = Tree::new(tree.seed(), tree.options());
    discard(std::mem::replace(tree, empty));
}

/// Calls the registered function, if any. This can take hundreds of milliseconds, so it must not run on an executor.
pub fn release() {
    if let Some(release) = RELEASE.get() {
        release();
    }
}

/// Makes the calling thread's empty pages available to [`release`]. If another thread has freed their contents, only
/// this thread can tell that they are empty.
pub fn collect() {
    if let Some(collect) = COLLECT.get() {
        collect();
    }
}
