//! The time that an object records of its source, and objects whose times are outdated.

use crate::support::{Served, Tree, keys, next_second, run, url};
use farshore_control::internal::drafts::draft_name;
use farshore_objects::conformance::canned::{answer, serve};
use farshore_treesync::{Bucket, Options, PART_BYTES, Replace};
use farshore_types::Timestamp;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

/// How many files a sync has compared, and how many it has copied.
async fn upload(tree: &Tree, served: &Served, set: fn(&mut Options)) -> (u64, u64) {
    let counts = run(tree.store(), served.store("").await, set).await.done();
    (counts.checked, counts.copied)
}

#[tokio::test]
async fn a_snapshot_that_is_older_than_the_upload_of_the_one_before_replaces_it() {
    let (served, first, second) = (Served::start().await, Tree::of("same=s small=1"), Tree::of("same=s small=2"));
    for (tree, byte, time) in [(&first, 1, 1000), (&second, 2, 2000)] {
        fs::write(tree.path("large"), vec![byte; PART_BYTES as usize + 1]).unwrap();
        [("same", 500), ("small", time), ("large", time)].into_iter().for_each(|(name, time)| tree.touch(name, time));
    }
    next_second().await;
    assert_eq!(upload(&first, &served, |_| {}).await, (0, 3));
    assert_eq!(upload(&second, &served, |_| {}).await, (0, 2));
    assert_eq!(upload(&second, &served, |_| {}).await, (0, 0));
    assert_eq!(upload(&second, &served, |it| it.check_all = true).await, (3, 0));
    for name in ["small", "large"] {
        assert_eq!(served.objects().await.head(name).await.unwrap().unwrap().mtime, Some(Timestamp { secs: 2000, nanos: 0 }));
    }
}

#[tokio::test]
async fn an_object_whose_source_has_a_new_ctime_is_uploaded_once_more() {
    let (served, tree) = (Served::start().await, Tree::of("f=1 future=2"));
    tree.touch("future", 4_000_000_000);
    assert_eq!(upload(&tree, &served, |_| {}).await, (0, 2));
    assert_eq!(upload(&tree, &served, |_| {}).await.1, 0);
    next_second().await;
    ["f", "future"].into_iter().for_each(|name| tree.chmod(name, 0o600));
    next_second().await;
    assert_eq!(upload(&tree, &served, |it| it.check_all = true).await, (2, 0));
    assert_eq!(upload(&tree, &served, |_| {}).await, (1, 1), "no upload would let a time in the future pass");
    assert_eq!(upload(&tree, &served, |_| {}).await, (1, 0));
}

#[tokio::test]
async fn an_equal_object_of_another_program_is_not_replaced() {
    let served = Served::start().await;
    served.objects().await.put("f", "1".into()).await.unwrap();
    next_second().await;
    let downloaded = Tree::of("f=1");
    next_second().await;
    assert_eq!(upload(&downloaded, &served, |_| {}).await, (1, 0));
}

#[tokio::test]
async fn an_object_without_a_recorded_time_is_compared_although_it_is_newer_than_its_source() {
    let (served, tree) = (Served::start().await, Tree::of("equal=1 other=2"));
    next_second().await;
    for name in ["equal", "other"] {
        served.objects().await.put(name, "1".into()).await.unwrap();
    }
    assert_eq!(upload(&tree, &served, |_| {}).await, (2, 1));
    assert_eq!(upload(&tree, &served, |_| {}).await, (1, 0));
}

#[tokio::test]
async fn only_the_default_asks_for_the_recorded_time() {
    const LISTED: &str = "<ListBucketResult><Contents><Key>f</Key><Size>1</Size>\
                          <LastModified>2100-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    let tree = Tree::of("f=1");
    tree.touch("f", 1000);
    for (replace, status, header, expected) in [
        (Replace::IfChanged, "200 OK", "x-amz-meta-mtime: 1000\r\n", (1, 0)),
        (Replace::IfChanged, "200 OK", "x-amz-meta-mtime: 1000.5\r\n", (1, 1)),
        (Replace::IfChanged, "404 Not Found", "", (1, 1)),
        (Replace::IfSizeDiffers, "200 OK", "x-amz-meta-mtime: 7\r\n", (0, 0)),
        (Replace::IfNewer, "200 OK", "x-amz-meta-mtime: 7\r\n", (0, 0)),
    ] {
        let heads = Arc::new(AtomicU32::new(0));
        let counted = heads.clone();
        let address = serve(move |head| match head {
            _ if head.starts_with("HEAD") => {
                counted.fetch_add(1, SeqCst);
                answer(status, header, "")
            }
            _ => answer("200 OK", "", LISTED),
        });
        let bucket = Arc::new(Bucket::open(&url(address.await, ""), keys()).await.unwrap());
        let copied = run(tree.store(), bucket, |it| (it.replace, it.dry) = (replace, true)).await.done().copied;
        assert_eq!((heads.load(SeqCst), copied), expected, "{replace:?} {status} {header}");
    }
}

#[tokio::test]
async fn the_upload_of_a_killed_sync_goes_on_unless_it_is_for_another_time() {
    let (tree, at) = (Tree::of(""), |secs| Some(Timestamp { secs, nanos: 0 }));
    fs::write(tree.path("large"), vec![1; PART_BYTES as usize + 1]).unwrap();
    tree.touch("large", 1000);
    // No process has this id.
    let receipt = draft_name().replace(&format!("-{}-", std::process::id()), &format!("-{}-", u32::MAX));
    // The upload that is left records no time, so the object shows whether it has gone on.
    for (of_receipt, of_object) in [(at(1000), None), (None, None), (at(7), at(1000))] {
        let served = Served::start().await;
        let objects = served.objects().await;
        let left = objects.begin("large").await.unwrap().unwrap();
        objects.put_part(&left, 1, &"part".into()).await.unwrap();
        objects.clone().with_mtime(of_receipt).put(&receipt, format!("{}\nlarge", left.id).into()).await.unwrap();
        assert_eq!(upload(&tree, &served, |it| it.check_new = true).await, (1, 1));
        assert_eq!((objects.head("large").await.unwrap().unwrap().mtime, served.parts()), (of_object, 0), "{of_receipt:?}");
    }
}
