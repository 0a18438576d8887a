//! TLS records, forged and split at any point of a connection.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::{budget, tls_records};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TLS, bytes, tls_records::fuzz_tls_records));

#[cfg(not(fuzzing))]
use fuzz_support::main;
