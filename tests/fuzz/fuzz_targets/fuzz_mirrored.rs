//! A mirrored file: two copies with a checksum each.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::STORED, bytes, storage::mirrored::fuzz_mirrored));

#[cfg(not(fuzzing))]
use fuzz_support::main;
