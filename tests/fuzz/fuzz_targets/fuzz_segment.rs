//! A log segment: its header, its batches, and the scan for evidence that data was lost.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::STORED, bytes, storage::segment::fuzz_segment));

#[cfg(not(fuzzing))]
use fuzz_support::main;
