//! A template of `config render`, into which checks are inserted.

#![cfg_attr(fuzzing, no_main)]

use command::fuzz_template;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_template));

#[cfg(not(fuzzing))]
use fuzz_support::main;
