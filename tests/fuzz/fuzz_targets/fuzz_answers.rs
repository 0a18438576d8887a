//! What a server may say to a client: its handshake, answers and events.

#![no_main]

use fuzz_support::budget;
use libfuzzer_sys::fuzz_target;
use ringkeeper::client::core::fuzz_answers;

fuzz_target!(|bytes: &[u8]| budget::run(budget::WIRE, bytes, fuzz_answers));
