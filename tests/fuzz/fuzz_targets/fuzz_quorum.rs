//! Packets of the quorum port, whole and in pieces.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, proto::quorum::fuzz_quorum));

#[cfg(not(fuzzing))]
use fuzz_support::main;
