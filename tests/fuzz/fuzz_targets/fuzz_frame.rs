//! Lengths and frames, as a connection splits them.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, proto::frame::fuzz_frame));

#[cfg(not(fuzzing))]
use fuzz_support::main;
