//! Encodes the tree's running snapshot for a learner, piece by piece.

use codec::snapshot::Encoder;
use data_dir::snapshot::encode;
use runtime::work;
use tree::snapshot::SnapshotHead;
use tree::tree::Tree;

/// The number of nodes encoded between checks of the piece's length.
const SLICE_NODES: usize = 8;
/// The size of a snapshot piece. One piece is in flight at a time.
const PIECE_BYTES: usize = 512 * 1024;

/// The part of a snapshot that has been neither sent nor spooled.
pub(crate) struct Traversal {
    /// Holds the current piece.
    encoder: Encoder,
    /// Whether the current piece ends the snapshot.
    is_done: bool,
}

/// One piece of an encoded snapshot.
pub(crate) enum Piece<'t> {
    /// More pieces follow.
    Inner(&'t [u8]),
    /// The piece ends with the signature.
    Last(&'t [u8]),
    /// There is no piece, because the znodes do not have the tree's digest.
    CorruptTree,
}

impl Traversal {
    /// Creates the traversal of the snapshot that has just begun with `head`.
    pub(crate) fn new(head: &SnapshotHead) -> Traversal {
        Traversal {
            encoder: Encoder::new(head.sessions),
            is_done: false,
        }
    }

    /// Returns the current piece, and encodes it first if necessary. It stays current until
    /// [`discard_piece`](Traversal::discard_piece).
    pub(crate) fn piece(&mut self, tree: &mut Tree) -> Piece<'_> {
        while !self.is_done && self.encoder.bytes().len() < work::slice_len(PIECE_BYTES) {
            let step = tree.snapshot_step(SLICE_NODES, |item| encode(item, &mut self.encoder));
            if step.is_corrupt {
                return Piece::CorruptTree;
            }
            if step.done {
                self.encoder.end();
                self.encoder.sign();
                self.is_done = true;
            }
        }
        if self.is_done {
            Piece::Last(self.encoder.bytes())
        } else {
            Piece::Inner(self.encoder.bytes())
        }
    }

    /// Discards the current piece, which has been sent or spooled.
    pub(crate) fn discard_piece(&mut self) {
        self.encoder.clear();
    }
}
