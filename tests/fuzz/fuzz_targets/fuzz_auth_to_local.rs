//! Rules that map Kerberos principals to identities.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::sasl::principal::fuzz_auth_to_local;

fuzz_target!(|bytes: &[u8]| budget::run(budget::RULES, bytes, fuzz_auth_to_local));
