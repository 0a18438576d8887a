//! Servers and chroot, as operators write them.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::client::connect_string::fuzz_connect_string;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_connect_string));
