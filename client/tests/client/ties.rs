//! Changes of one client that share a log entry, and so a version, but whose answers are taken in any order.

use crate::world::{World, create};
use farshore_types::{Attr, Ino};
use futures::FutureExt;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn law_29_an_open_file_shows_both_its_new_length_and_its_new_name() {
    let world = World::start().await;
    let (volume, batches) = (world.client("us-east").await, || world.cluster.state.faults.batches.load(Ordering::Relaxed));
    let shown = |attr: Attr| (attr.size, attr.nlink);
    for (at, (sends_link_first, takes_link_first)) in
        [(true, false), (false, true), (true, true), (false, false)].into_iter().enumerate()
    {
        let (ino, name) = (create(&volume, &at.to_string()).await.ino(), format!("link {at}"));
        let before = batches();
        let mut changes = [volume.truncate(ino, 100).boxed(), volume.link(ino, Ino::ROOT, name.as_bytes()).boxed()];
        for change in [usize::from(sends_link_first), usize::from(!sends_link_first)] {
            assert!(futures::poll!(&mut changes[change]).is_pending());
        }
        let [first, last] = [usize::from(takes_link_first), usize::from(!takes_link_first)];
        (&mut changes[first]).await.unwrap();
        let answered = (&mut changes[last]).await.unwrap();
        assert_eq!((batches() - before, answered.size), (1, 100), "case {at}");
        assert_eq!(shown(volume.getattr(ino).await.unwrap()), (100, 2), "case {at}");
    }
}
