//! The entries of a ZooKeeper log file, whose end is searched.

#![cfg_attr(fuzzing, no_main)]

use codec::java_dir::fuzz_log_end;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_log_end));

#[cfg(not(fuzzing))]
use fuzz_support::main;
