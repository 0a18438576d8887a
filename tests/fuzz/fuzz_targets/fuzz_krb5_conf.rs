//! The Kerberos configuration, from which the default realm is read.

#![cfg_attr(fuzzing, no_main)]

use config::kerberos::realm::fuzz_krb5_conf;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_krb5_conf));

#[cfg(not(fuzzing))]
use fuzz_support::main;
