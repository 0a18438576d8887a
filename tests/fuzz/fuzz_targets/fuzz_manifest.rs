//! A backup's manifest.

#![cfg_attr(fuzzing, no_main)]

use backup::manifest::fuzz_manifest;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_manifest));

#[cfg(not(fuzzing))]
use fuzz_support::main;
