//! A pool of memory blocks shared by an executor's connections.
//!
//! There are two free lists. A receive block must stay initialised over its whole length, while a reply block starts
//! empty. With a single list, blocks would have to be zeroed on every reuse.

use std::{cell::RefCell, rc::Rc};

/// Default block size, and so the most that one receive reads: about a hundred small requests.
pub const BLOCK_BYTES: usize = 16 * 1024;

/// Initial capacity of a reply block, which grows as needed. With full-size blocks, ten thousand simultaneous
/// notifications would touch 160 MB of fresh memory before the first is sent.
const REPLY_BYTES: usize = 256;

/// Maximum number of blocks per free list (1 MiB). More are in use only while many clients are slow at the same time.
const FREE_BLOCKS_MAX: usize = 64;

/// The free blocks of one executor.
#[derive(Debug)]
pub struct Pool {
    /// Length of each block in `receive`.
    receive_len_bytes: usize,
    receive: RefCell<Vec<Vec<u8>>>,
    /// Empty blocks that keep the capacity they grew to, at most `BLOCK_BYTES`.
    reply: RefCell<Vec<Vec<u8>>>,
}

impl Pool {
    /// Creates an empty pool. It fills as blocks are returned.
    pub fn new() -> Rc<Pool> {
        Pool::receiving(BLOCK_BYTES)
    }

    /// Like `new`, with receive blocks of `len_bytes`. Suits a client that receives a lot of data on few connections.
    pub fn receiving(len_bytes: usize) -> Rc<Pool> {
        Rc::new(Pool {
            receive_len_bytes: len_bytes,
            receive: RefCell::default(),
            reply: RefCell::default(),
        })
    }

    /// Returns the length of a receive block.
    pub(super) fn receive_len_bytes(&self) -> usize {
        self.receive_len_bytes
    }

    /// Takes a receive block. Its contents are arbitrary.
    pub(super) fn take_receive(&self) -> Vec<u8> {
        let block = self.receive.borrow_mut().pop();
        block.unwrap_or_else(|| vec![0; self.receive_len_bytes])
    }

    /// Takes an empty reply block.
    pub(super) fn take_reply(&self) -> Vec<u8> {
        let block = self.reply.borrow_mut().pop();
        block.unwrap_or_else(|| Vec::with_capacity(REPLY_BYTES))
    }

    /// Returns a receive block to the pool. A block whose size has changed is freed instead.
    pub(super) fn give_receive(&self, block: Vec<u8>) {
        let mut free = self.receive.borrow_mut();
        if block.len() == self.receive_len_bytes && free.len() < FREE_BLOCKS_MAX {
            free.push(block);
        }
    }

    /// Returns a reply block to the pool. A block that has grown beyond `BLOCK_BYTES` is freed instead.
    pub(super) fn give_reply(&self, mut block: Vec<u8>) {
        block.clear();
        let mut free = self.reply.borrow_mut();
        if (REPLY_BYTES..=BLOCK_BYTES).contains(&block.capacity()) && free.len() < FREE_BLOCKS_MAX {
            free.push(block);
        }
    }
}
