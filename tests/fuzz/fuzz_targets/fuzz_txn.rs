//! An entry of a ZooKeeper log or proposal.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, codec::txn::fuzz_txn));

#[cfg(not(fuzzing))]
use fuzz_support::main;
