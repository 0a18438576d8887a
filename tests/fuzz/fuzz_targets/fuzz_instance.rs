//! What the node of a service's instance may hold.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::recipe::instance::fuzz_instance;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_instance));
