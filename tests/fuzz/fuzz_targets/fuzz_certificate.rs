//! A peer's certificate and its certificate authority.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use tls::verify::fuzz_certificate;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_certificate));

#[cfg(not(fuzzing))]
use fuzz_support::main;
