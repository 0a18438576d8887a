//! Subjects of certificates.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use tls::name::fuzz_x509_name;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_x509_name));

#[cfg(not(fuzzing))]
use fuzz_support::main;
