//! Rules that map Kerberos principals to identities.

#![cfg_attr(fuzzing, no_main)]

use config::kerberos::principal::fuzz_auth_to_local;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::RULES, bytes, fuzz_auth_to_local));

#[cfg(not(fuzzing))]
use fuzz_support::main;
