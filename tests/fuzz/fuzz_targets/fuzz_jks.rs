//! Java's own key stores.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use tls::jks::fuzz_jks;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_jks));

#[cfg(not(fuzzing))]
use fuzz_support::main;
