//! The Kerberos configuration, from which the default realm is read.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::sasl::realm::fuzz_krb5_conf;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_krb5_conf));
