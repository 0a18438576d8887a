//! A connection of the election port: the initial message and notifications, and a notification alone.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, proto::election::fuzz_election));

#[cfg(not(fuzzing))]
use fuzz_support::main;
