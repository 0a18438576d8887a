//! Java's own key stores.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::tls::jks::fuzz_jks;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_jks));
