//! Java's login file, as operators write it.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::sasl::login_file::fuzz_login_file;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_login_file));
