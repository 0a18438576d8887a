//! Key and trust stores of every kind.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use tls::store::fuzz_key_store;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_key_store));

#[cfg(not(fuzzing))]
use fuzz_support::main;
