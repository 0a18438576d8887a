//! A script for `ringkeeper cli`: its lines, words and options.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use shell::interpreter::fuzz_script;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_script));

#[cfg(not(fuzzing))]
use fuzz_support::main;
