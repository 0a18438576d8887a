//! Code shared by the fuzz targets: a memory budget per input, and checksums and ciphers that survive mutation.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

pub mod budget;
pub mod checksums;
mod null_cipher;
pub mod tls_records;

/// The entry point of a target that was built without libFuzzer, for example by `cargo build --workspace`.
pub fn main() -> std::process::ExitCode {
    eprintln!("error: run this target with `cargo fuzz run --fuzz-dir tests/fuzz`; see tests/fuzz/README.md");
    std::process::ExitCode::FAILURE
}
