//! A ZooKeeper snapshot or log file.

#![cfg_attr(fuzzing, no_main)]

use codec::java_file::fuzz_java_file;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_java_file));

#[cfg(not(fuzzing))]
use fuzz_support::main;
