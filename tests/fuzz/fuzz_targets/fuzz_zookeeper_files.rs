//! The record of ZooKeeper's files at the last import or export.

#![cfg_attr(fuzzing, no_main)]

use data_dir::recovery::fuzz_zookeeper_files;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_zookeeper_files));

#[cfg(not(fuzzing))]
use fuzz_support::main;
