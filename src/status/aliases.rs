//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use crate::top::{SketchEntry, TopSketch};

#[doc(hidden)]
impl<K> TopSketch<K> {
    pub fn loads(&self) -> &[SketchEntry<K>] {
        self.entries()
    }
}
