//! The SASL packets with which members authenticate to each other.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use sasl::packet::fuzz_sasl_packet;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_sasl_packet));

#[cfg(not(fuzzing))]
use fuzz_support::main;
