//! Snappy data as compressed by a Java program.

#![cfg_attr(fuzzing, no_main)]

use codec::snappy::fuzz_snappy;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_snappy));

#[cfg(not(fuzzing))]
use fuzz_support::main;
