//! Servers and chroot, as operators write them.

#![cfg_attr(fuzzing, no_main)]

use client::connect_string::fuzz_connect_string;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_connect_string));

#[cfg(not(fuzzing))]
use fuzz_support::main;
