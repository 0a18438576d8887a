//! Java's login file, as operators write it.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use sasl::login_file::fuzz_login_file;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_login_file));

#[cfg(not(fuzzing))]
use fuzz_support::main;
