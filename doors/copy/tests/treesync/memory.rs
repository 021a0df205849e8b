//! The memory of a sync over generated listings. The runtime has one thread, whose allocations are counted.

use crate::support::{Planted, Tree, run};
use farshore_treesync::{Entry, Kind, Listing, Options, Replace};
use farshore_types::Timestamp;
use futures::{StreamExt, stream};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// The bytes in use, and the most so far.
    static USED: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct Counting;

fn count(bytes: isize) {
    let (now, most) = USED.get();
    USED.set((now + bytes, most.max(now + bytes)));
}

// SAFETY: the system's allocator does the work, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn generated(keys: u64, step: u64) -> Listing {
    let modified = Timestamp { secs: 0, nanos: 0 };
    let entry = move |number| Entry::new(format!("{number:020}").into(), Kind::File, 1, modified);
    stream::iter((0..keys).map(move |number| Ok(entry(number * step)))).boxed()
}

/// The source's keys are moved, and half of the destination's are deleted.
async fn most_bytes(keys: u64, source: fn(u64) -> Listing) -> isize {
    let tree = Tree::of("");
    let (from, to) =
        (Planted::listing(tree.store(), move |_| source(keys)), Planted::listing(tree.store(), move |_| generated(keys, 2)));
    USED.set((0, 0));
    let set = |it: &mut Options| (it.dry, it.delete_dst, it.delete_src_after, it.replace) = (true, true, true, Replace::Always);
    let counts = run(from, to, set).await.done();
    assert_eq!([counts.copied, counts.deleted_dst, counts.deleted_src], [keys, keys / 2, keys]);
    USED.get().1
}

#[tokio::test]
async fn memory_does_not_grow_with_the_number_of_keys() {
    let few = most_bytes(4000, |keys| generated(keys, 1)).await;
    let many = most_bytes(100_000, |keys| generated(keys, 1)).await;
    let hoarding =
        most_bytes(20_000, |keys| stream::once(generated(keys, 1).collect::<Vec<_>>()).flat_map(stream::iter).boxed()).await;
    assert!(many < few + few / 2 && hoarding > 2 * few, "{few} {many} {hoarding}");
}
