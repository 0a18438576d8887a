//! Selects one page of a child list: the lowest names after a given one. A tree does not keep children in order, so each page
//! visits all of them.

use std::collections::BinaryHeap;

use proto::record::ChildPage;

/// The memory of a selected name without its bytes.
const NAME_OVERHEAD_BYTES: usize = 32;

/// The names that belong to the page so far.
#[derive(Debug)]
pub struct PageSelection {
    after: Box<str>,
    bytes_max: usize,
    names: BinaryHeap<Box<str>>,
    bytes: usize,
    /// The lowest name that is left for a later page.
    ceiling: Option<Box<str>>,
}

impl PageSelection {
    /// Begins the page that a client has requested, using at most `bytes_max` of memory or one name.
    pub fn new(page: &ChildPage<'_>, bytes_max: usize) -> PageSelection {
        let bytes_max = bytes_max.min(page.len_max as usize);
        PageSelection {
            after: (*page.after).into(),
            bytes_max,
            names: BinaryHeap::new(),
            bytes: 0,
            ceiling: None,
        }
    }

    pub fn offer(&mut self, name: &str) {
        if name <= &*self.after || self.ceiling.as_deref().is_some_and(|ceiling| name >= ceiling) {
            return;
        }
        self.bytes += NAME_OVERHEAD_BYTES + name.len();
        self.names.push(name.into());
        while self.bytes > self.bytes_max && self.names.len() > 1 {
            self.ceiling = self.pop();
        }
    }

    /// Removes the highest selected name.
    pub fn pop(&mut self) -> Option<Box<str>> {
        let name = self.names.pop()?;
        self.bytes -= NAME_OVERHEAD_BYTES + name.len();
        Some(name)
    }

    /// Whether a name was left for a later page.
    pub fn has_more(&self) -> bool {
        self.ceiling.is_some()
    }

    pub fn held_bytes(&self) -> usize {
        self.after.len() + self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_every_name_once_whatever_their_lengths() {
        let name = |number: usize| format!("{:03}{}", number * 37 % 200, "x".repeat(number * 7 % 300));
        let names: Vec<String> = (0..200).map(name).collect();
        for len_max in [0, 200, 1000, u32::MAX] {
            let mut found = Vec::<String>::new();
            let mut has_more = true;
            while has_more {
                let after = found.last().map_or("", String::as_str).into();
                let mut selection = PageSelection::new(&ChildPage { after, len_max }, 5000);
                for name in names.iter() {
                    selection.offer(name);
                }
                assert!(selection.bytes <= 5000);
                let page: Vec<String> = std::iter::from_fn(|| selection.pop()).map(String::from).collect();
                found.extend(page.into_iter().rev());
                has_more = selection.has_more();
            }
            let mut sorted = names.clone();
            sorted.sort_unstable();
            assert_eq!(found, sorted);
        }
    }
}
