//! A quota's limits or statistics. They are znode data, which any client may have written.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, tree::quota::fuzz_quota_text));

#[cfg(not(fuzzing))]
use fuzz_support::main;
