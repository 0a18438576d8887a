//! The id of an `x509` entry in an ACL, which any client may set.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, tree::x500::fuzz_x500_name));

#[cfg(not(fuzzing))]
use fuzz_support::main;
