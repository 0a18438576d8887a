//! Selects one page of a child list: the lowest names after a given one. A tree does not keep children in order, so
//! each page visits all of them.

use std::collections::BinaryHeap;
use std::mem;

use probe::Probe;
use proto::record::ChildPage;

/// The memory of a selected name without its bytes.
const NAME_OVERHEAD_BYTES: usize = 32;

/// The names that belong to the page so far.
#[derive(Debug)]
pub(crate) struct PageSelection {
    after: Box<str>,
    bytes_max: usize,
    names: BinaryHeap<Box<str>>,
    /// The selected names that have not been taken, once all children have been offered.
    selected: Vec<Box<str>>,
    bytes: usize,
    /// The lowest name that did not fit, and is left for a later page. All higher names are left too, so that the page
    /// has no gap. `None` while every name has fitted.
    ceiling: Option<Box<str>>,
}

impl PageSelection {
    /// Begins the page that a client has requested, using at most `bytes_max` of memory or one name.
    pub(crate) fn new(page: &ChildPage<'_>, bytes_max: usize) -> PageSelection {
        Probe::LaterPageSelected.reach_if(!page.after.is_empty());
        let bytes_max = bytes_max.min(page.len_max as usize);
        PageSelection {
            after: (*page.after).into(),
            bytes_max,
            names: BinaryHeap::new(),
            selected: Vec::new(),
            bytes: 0,
            ceiling: None,
        }
    }

    /// Adds a name if it may belong to the page, and drops the highest names until the page fits its limit.
    pub(crate) fn offer(&mut self, name: &str) {
        let is_on_earlier_page = name <= &*self.after;
        if is_on_earlier_page || self.ceiling.as_deref().is_some_and(|ceiling| name >= ceiling) {
            return;
        }
        self.bytes += NAME_OVERHEAD_BYTES + name.len();
        self.names.push(name.into());
        while self.bytes > self.bytes_max && self.names.len() > 1 {
            let highest = self.names.pop();
            self.ceiling = self.release(highest);
        }
    }

    /// Removes any selected name, after the last offer. Taking them in order would cost more than selecting them.
    pub(crate) fn pop(&mut self) -> Option<Box<str>> {
        if self.selected.is_empty() {
            self.selected = mem::take(&mut self.names).into_vec();
        }
        let name = self.selected.pop();
        self.release(name)
    }

    /// Whether a name was left for a later page.
    pub(crate) fn has_more(&self) -> bool {
        self.ceiling.is_some()
    }

    /// Returns the memory of the selection, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.after.len() + self.bytes
    }

    /// Stops counting the memory of a name that has been removed, and returns the name.
    fn release(&mut self, name: Option<Box<str>>) -> Option<Box<str>> {
        self.bytes -= NAME_OVERHEAD_BYTES + name.as_ref()?.len();
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 5000;

    /// Reads all pages of `names` as a client does, and returns them concatenated.
    fn read_pages(names: &[String], len_max: u32) -> Vec<String> {
        let mut found: Vec<String> = Vec::new();
        loop {
            let after = found.last().map_or("", String::as_str).into();
            let mut selection = PageSelection::new(&ChildPage { after, len_max }, BYTES_MAX);
            for name in names {
                selection.offer(name);
            }
            assert!(selection.bytes <= BYTES_MAX);

            let mut page = Vec::new();
            while let Some(name) = selection.pop() {
                page.push(String::from(name));
            }
            page.sort_unstable();
            found.extend(page);
            if !selection.has_more() {
                return found;
            }
        }
    }

    #[test]
    fn pages_have_every_name_once_whatever_their_lengths() {
        const NAMES: usize = 200;
        // The factors shuffle the names, and vary their lengths.
        let name = |number: usize| format!("{:03}{}", number * 37 % NAMES, "x".repeat(number * 7 % 300));
        let names: Vec<String> = (0..NAMES).map(name).collect();
        let mut sorted = names.clone();
        sorted.sort_unstable();

        for len_max in [0, 200, 1000, u32::MAX] {
            assert_eq!(read_pages(&names, len_max), sorted, "pages of {len_max} bytes");
        }
    }
}
