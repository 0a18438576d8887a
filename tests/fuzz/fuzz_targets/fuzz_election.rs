//! A connection to the election port (the initial message, then notifications), and a single notification.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, proto::election::fuzz_election));

#[cfg(not(fuzzing))]
use fuzz_support::main;
