//! Everything a server sends to a client: the handshake, replies and events.

#![cfg_attr(fuzzing, no_main)]

use client::internal::fuzz_answers;
use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_answers));

#[cfg(not(fuzzing))]
use fuzz_support::main;
