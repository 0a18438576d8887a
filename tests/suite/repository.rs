//! What the repository provides besides the binary: the examples in its docs, its Rust API, and its test scripts.

mod doc_examples;
mod packages;
mod readme;
mod test_scripts;
mod test_startup;
