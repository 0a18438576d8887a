//! The `ringkeeper` executable.

use std::process::ExitCode;

/// A write allocates and frees several small blocks, which mimalloc does faster than glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ringkeeper::run()
}
