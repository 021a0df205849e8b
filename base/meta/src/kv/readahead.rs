//! Readahead for scans of a whole state.
//!
//! The kernel reads the state's file page by page, which is right for single rows. But a scan of a state that is not in memory
//! would wait for each page. So the scan reports the addresses of its rows, and this module has the kernel read a window around
//! them. The window grows while the scan uses enough of its pages, and shrinks when it does not.

use std::cell::RefCell;
use std::collections::VecDeque;

/// Bits of an address within a page.
const PAGE_BITS: u32 = 12;
/// Bits of an address within a window, which is read with one request: from 16 KiB to 1 MiB.
const MIN_BITS: u32 = 14;
const MAX_BITS: u32 = 20;
/// Size of the first windows. If the pages are in no order, larger ones would read the state many times over before they shrink.
const FIRST_BITS: u32 = 16;
/// Bytes in one request to the kernel. The kernel may read only the beginning of a larger request.
const READ_AT_ONCE: usize = 128 << 10;
/// Number of recent windows that are remembered. A scan alternates between several, since the next page may lie anywhere.
const REMEMBERED: usize = 32;
/// The size of windows is adapted after this many pages.
const ADAPT_EVERY_PAGES: usize = 1024;

/// The readahead of one scan.
pub(super) struct Readahead<F> {
    /// Called with an address and a number of bytes; reads them in the background.
    read: F,
    page: usize,
    bits: u32,
    windows: VecDeque<usize>,
    /// Pages that the scan has visited, and windows that it has newly entered, since the size was last adapted.
    pages: usize,
    entered: usize,
}

impl<F: FnMut(usize, usize)> Readahead<F> {
    pub fn new(read: F) -> Readahead<F> {
        Readahead { read, page: 0, bits: FIRST_BITS, windows: VecDeque::with_capacity(REMEMBERED), pages: 0, entered: 0 }
    }

    /// Reports that the scan is at this address.
    pub fn at(&mut self, address: usize) {
        if self.page == address >> PAGE_BITS {
            return;
        }
        self.page = address >> PAGE_BITS;
        self.pages += 1;
        let window = address >> self.bits;
        if self.prefetch(window) {
            self.entered += 1;
        }
        if self.bits == MAX_BITS {
            self.prefetch(window + 1);
        }
        if self.pages == ADAPT_EVERY_PAGES {
            self.adapt();
        }
    }

    /// Reads the window unless it was read recently, and returns whether it did.
    fn prefetch(&mut self, window: usize) -> bool {
        let new = remember(&mut self.windows, window);
        if new {
            (self.read)(window << self.bits, 1 << self.bits);
        }
        new
    }

    /// Adapts the size of windows. They shrink if the scan used an eighth of them or less, and grow if it used more than a
    /// quarter.
    fn adapt(&mut self) {
        let walked = (self.pages / self.entered.max(1)) << PAGE_BITS;
        let before = self.bits;
        if walked <= 1 << self.bits >> 3 {
            self.bits = (self.bits - 1).max(MIN_BITS);
        } else if walked > 1 << self.bits >> 2 {
            self.bits = (self.bits + 1).min(MAX_BITS);
        }
        if self.bits != before {
            self.windows.clear();
        }
        (self.pages, self.entered) = (0, 0);
    }
}

/// The last requests of all scans of a snapshot. A walk makes a short scan for each inode, and most of those would repeat a request.
#[derive(Default)]
pub(super) struct Requests(RefCell<VecDeque<(usize, usize)>>);

impl Requests {
    /// The readahead of a new scan.
    pub fn readahead(&self) -> Readahead<impl FnMut(usize, usize)> {
        Readahead::new(|address, bytes| {
            if self.is_new((address, bytes)) {
                will_need(address, bytes);
            }
        })
    }

    fn is_new(&self, request: (usize, usize)) -> bool {
        remember(&mut self.0.borrow_mut(), request)
    }
}

/// Adds a value to the recent ones, and returns whether they lacked it.
fn remember<T: PartialEq>(recent: &mut VecDeque<T>, value: T) -> bool {
    let is_new = !recent.iter().rev().any(|known| *known == value);
    if is_new {
        if recent.len() == REMEMBERED {
            recent.pop_front();
        }
        recent.push_back(value);
    }
    is_new
}

/// Asks the kernel to read a part of a mapped file in the background.
fn will_need(address: usize, bytes: usize) {
    for part in (address..address + bytes).step_by(READ_AT_ONCE) {
        let bytes = READ_AT_ONCE.min(address + bytes - part);
        // SAFETY: advice only; the kernel refuses addresses that are not mapped, and changes none that are.
        unsafe { libc::madvise(std::ptr::with_exposed_provenance_mut(part), bytes, libc::MADV_WILLNEED) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests of a scan that visits these pages.
    fn walk(pages: impl Iterator<Item = usize>) -> Vec<(usize, usize)> {
        let mut read = vec![];
        let mut readahead = Readahead::new(|address, bytes| read.push((address, bytes)));
        pages.for_each(|page| readahead.at((page << PAGE_BITS) + 100));
        read
    }

    /// Bytes read, as a multiple of the scan's pages.
    fn times(read: &[(usize, usize)], pages: usize) -> f64 {
        read.iter().map(|(_, bytes)| *bytes as f64).sum::<f64>() / (pages << PAGE_BITS) as f64
    }

    #[test]
    fn a_walk_in_order_is_read_ahead_and_hardly_anything_twice() {
        let read = walk((0..100_000).flat_map(|page| [page, page]));
        assert!(times(&read, 100_000) < 1.02, "{}", times(&read, 100_000));
        let large = &read[read.len() - 300..];
        let expected = large[0].0..=large[0].0 + (299 << MAX_BITS);
        assert!(large.iter().map(|(address, _)| *address).eq(expected.step_by(1 << MAX_BITS)), "one behind the other");
        assert!(large.last().is_some_and(|(address, bytes)| address + bytes > 100_000 << PAGE_BITS), "and what follows");
    }

    #[test]
    fn a_snapshot_repeats_a_request_only_after_many_others() {
        let requests = Requests::default();
        assert!(requests.is_new((0, 1)) && !requests.is_new((0, 1)) && requests.is_new((0, 2)));
        assert!((1..REMEMBERED).all(|address| requests.is_new((address, 1))));
        assert!(!requests.is_new((0, 2)) && requests.is_new((0, 1)));
    }

    #[test]
    fn each_third_page_is_as_good_as_all() {
        let read = walk((0..100_000).map(|page| page * 3));
        assert!(read[600..].iter().all(|(_, bytes)| *bytes == 1 << MAX_BITS), "the windows have grown");
        assert!(times(&read, 300_000) < 1.02);
    }

    #[test]
    fn a_walk_without_order_reads_little_beside_its_pages_until_it_finds_some() {
        let scattered = |count: usize| (1..count).map(|at| at * 7919 % 1_000_003);
        let read = walk(scattered(100_000));
        assert!(read[5_000..].iter().all(|(_, bytes)| *bytes == 1 << MIN_BITS), "the windows have shrunk");
        assert!(times(&read, 100_000) < 4.3, "four pages for each from the beginning on, about");
        let read = walk(scattered(100_000).chain(2_000_000..2_100_000));
        assert_eq!(read.last().map(|last| last.1), Some(1 << MAX_BITS), "and grow again");
    }
}
