//! The results that the generators of a shared benchmark exchange.

#![cfg_attr(fuzzing, no_main)]

use libfuzzer_sys::fuzz_target;
use load::meeting::fuzz_results;

// Each row has a histogram of 180 KB, so the limit is libFuzzer's instead of a budget.
fuzz_target!(|bytes: &[u8]| fuzz_results(bytes));

#[cfg(not(fuzzing))]
use fuzz_support::main;
