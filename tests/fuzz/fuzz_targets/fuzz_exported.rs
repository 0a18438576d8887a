//! A line of an export file, from which znodes are imported.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use shell::records::fuzz_exported;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_exported));

#[cfg(not(fuzzing))]
use fuzz_support::main;
