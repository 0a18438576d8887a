//! Limits a parser's memory in proportion to its input.
//!
//! A parser that reserves whatever a length field claims, or keeps many times what it read, would go unnoticed on a
//! machine with spare memory. Here it aborts. Outside `run` there is no limit, so the fuzzer's own bookkeeping is not
//! counted.

use std::alloc::System;

use cap::Cap;

// Without cargo-fuzz the server's library sets the allocator, and a program can have only one.
#[cfg_attr(fuzzing, global_allocator)]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// How much a parser may have allocated at any one time.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The bytes allowed per byte of input.
    per_byte: usize,
    /// The bytes allowed regardless of the input, for tables and messages.
    fixed_bytes: usize,
}

/// The budget for records from a peer. The worst case is a vector of empty strings: 4 input bytes take 24 in memory,
/// twice that while the vector grows, and there are two copies when the target decodes its own encoding again.
pub const WIRE: Budget = Budget {
    per_byte: 64,
    fixed_bytes: 16 << 10,
};

/// The budget for Ringkeeper's own files. The parsers copy nothing, but their fuzz functions copy the input to fix its
/// checksums, and collect sequence numbers.
pub const STORED: Budget = Budget {
    per_byte: 6,
    fixed_bytes: 64 << 10,
};

/// The budget for text written by an administrator. A two-byte line can produce a full error message.
pub const TEXT: Budget = Budget {
    per_byte: 1024,
    fixed_bytes: 256 << 10,
};

/// The budget for rules with regular expressions. A short expression can compile to the 10 MiB that the `regex` crate
/// allows.
pub const RULES: Budget = Budget {
    per_byte: 1 << 20,
    fixed_bytes: 64 << 20,
};

/// The budget for two TLS sessions. Two input bytes write up to 255 bytes, which are kept in four growing vectors.
pub const TLS: Budget = Budget {
    per_byte: 2048,
    fixed_bytes: 512 << 10,
};

/// Passes `bytes` to `parser`. The process aborts if the parser allocates more than `budget` allows.
pub fn run(budget: Budget, bytes: &[u8], parser: impl FnOnce(&[u8])) {
    let limit = ALLOCATOR.allocated() + budget.per_byte * bytes.len() + budget.fixed_bytes;
    ALLOCATOR
        .set_limit(limit)
        .expect("the limit is above what is allocated");
    parser(bytes);
    ALLOCATOR
        .set_limit(usize::MAX)
        .expect("the maximum limit is above what is allocated");
}
