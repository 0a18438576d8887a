//! Both halves of the handshake, with the readOnly byte and without, and the records of Ringkeeper's extensions:
//! resuming a session, and control requests.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    budget::run(budget::WIRE, bytes, proto::record::fuzz_connect);
    budget::run(budget::WIRE, bytes, proto::record::fuzz_resume);
    budget::run(budget::WIRE, bytes, proto::record::fuzz_control);
    budget::run(budget::WIRE, bytes, proto::record::fuzz_page);
});

#[cfg(not(fuzzing))]
use fuzz_support::main;
