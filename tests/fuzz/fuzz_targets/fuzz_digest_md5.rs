//! A client's DIGEST-MD5 authentication messages.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use sasl::digest_md5::fuzz_digest_md5;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_digest_md5));

#[cfg(not(fuzzing))]
use fuzz_support::main;
