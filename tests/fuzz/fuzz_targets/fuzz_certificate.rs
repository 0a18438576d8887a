//! A peer's certificate and its authority.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::tls::verify::fuzz_certificate;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_certificate));
