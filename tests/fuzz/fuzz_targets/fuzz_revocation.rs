//! Lists of revoked certificates, and answers about one.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::tls::revocation::fuzz_revocation;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_revocation));
