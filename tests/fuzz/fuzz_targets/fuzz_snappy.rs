//! Bytes that a Java program has compressed.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::server::codec::snappy::fuzz_snappy;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_snappy));
