//! A backup's manifest.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::backup::manifest::fuzz_manifest;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_manifest));
