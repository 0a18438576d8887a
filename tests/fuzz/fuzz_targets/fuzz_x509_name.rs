//! Subjects of certificates.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::tls::name::fuzz_x509_name;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_x509_name));
