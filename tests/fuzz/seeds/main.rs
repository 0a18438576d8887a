//! Writes the seed corpora to `tests/fuzz/corpus/<target>/`: the repository's captures of ZooKeeper and its clients,
//! the output of our own encoders, and a dictionary for zoo.cfg.
//!
//! Seeds are generated instead of checked in, so that a format change cannot leave stale ones.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

mod captures;
mod client_port;
mod stored;
mod texts;

use std::fs;
use std::path::Path;

fn main() {
    client_port::write_seeds();
    captures::write_seeds();
    texts::write_seeds();
    stored::write_seeds();
    write("fuzz_tls_records", &fuzz_support::tls_records::seeds());
}

/// Returns the folder of this package.
fn home() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Writes the corpus of one target.
fn write(target: &str, seeds: &[impl AsRef<[u8]>]) {
    let folder = home().join("corpus").join(target);
    fs::create_dir_all(&folder).expect("tests/fuzz/corpus is writable");
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(folder.join(format!("seed-{number:02}")), seed).expect("tests/fuzz/corpus is writable");
    }
    println!("{target}: {} seeds", seeds.len());
}
