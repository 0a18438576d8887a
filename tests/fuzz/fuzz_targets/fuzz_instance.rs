//! The data of a service instance's znode.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use recipe::instance::fuzz_instance;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_instance));

#[cfg(not(fuzzing))]
use fuzz_support::main;
