//! What a server answers to four-letter words, as its clients read it.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::client::survey::fuzz_survey;

fuzz_target!(|bytes: &[u8]| budget::run(budget::TEXT, bytes, fuzz_survey));
