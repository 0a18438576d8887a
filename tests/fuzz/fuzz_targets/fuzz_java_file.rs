//! A file of ZooKeeper's: a snapshot, or a log.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::server::codec::java_file::fuzz_java_file;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_java_file));
