//! A line of a file from which nodes are imported.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::cli::records::fuzz_exported;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_exported));
