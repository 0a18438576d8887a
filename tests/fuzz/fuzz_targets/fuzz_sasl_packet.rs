//! What members say to each other when they log in.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::sasl::packet::fuzz_sasl_packet;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_sasl_packet));
