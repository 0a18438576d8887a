//! A quorum port packet, decoded into a protocol message.

#![cfg_attr(fuzzing, no_main)]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, codec::quorum::fuzz_peer_packet));

#[cfg(not(fuzzing))]
use fuzz_support::main;
