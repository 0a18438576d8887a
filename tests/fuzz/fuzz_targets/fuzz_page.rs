//! A browser's requests to the admin web page.

#![cfg_attr(fuzzing, no_main)]

use admin::fuzz_page;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_page));

#[cfg(not(fuzzing))]
use fuzz_support::main;
