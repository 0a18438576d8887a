//! Both kinds of multi and their response, also with ClickHouse Keeper's extensions.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    budget::run(budget::WIRE, bytes, proto::record::fuzz_multi);
    budget::run(budget::WIRE, bytes, proto::keeper::fuzz_keeper);
});

#[cfg(not(fuzzing))]
use fuzz_support::main;
