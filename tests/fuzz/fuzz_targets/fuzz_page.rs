//! What a browser asks of the operators' page.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::server::http::fuzz_page;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_page));
