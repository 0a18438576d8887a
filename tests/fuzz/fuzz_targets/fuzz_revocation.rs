//! Certificate revocation lists and OCSP responses.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use tls::revocation::fuzz_revocation;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_revocation));

#[cfg(not(fuzzing))]
use fuzz_support::main;
