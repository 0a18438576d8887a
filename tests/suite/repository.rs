//! What the repository provides besides the binary: the examples in its docs, its Rust API, and its test scripts.

mod doc_examples;
mod packages;
mod readme;
#[expect(dead_code, unused_qualifications, reason = "its paths only have to compile")]
#[path = "../testdata/released-names.rs"]
mod released_names;
mod test_scripts;
mod test_startup;
