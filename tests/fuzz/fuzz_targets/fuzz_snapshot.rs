//! The body of a ZooKeeper snapshot, whole and in pieces.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, codec::snapshot::fuzz_snapshot));

#[cfg(not(fuzzing))]
use fuzz_support::main;
