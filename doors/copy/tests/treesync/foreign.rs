//! Buckets that other programs have filled, and services with their own ways.

use crate::support::{Served, Tree, keys, run, url};
use farshore_objects::conformance::canned::{answer, serve};
use farshore_treesync::{Bucket, PART_BYTES, Store};
use futures::TryStreamExt;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

fn parameter(head: &str, name: &str) -> String {
    let query = head.split(' ').nth(1).unwrap().split_once('?').map_or("", |(_, query)| query);
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    farshore_objects::percent::decode_listed(value.unwrap_or_default()).unwrap()
}

/// Lists two keys at a time as SeaweedFS does, with the slash before all other characters. Each object has the content `x`.
/// Only `gone` is absent.
fn by_directories(head: &str, all: &str) -> String {
    if !head.contains("list-type") {
        let is_absent = head.contains(" /shore/gone");
        return if is_absent { answer("404 Not Found", "", "") } else { answer("200 OK", "etag: \"e\"\r\n", "x") };
    }
    let order = |key: &str| key.replace('/', "\0");
    let after = order(&parameter(head, "continuation-token")).max(order(&parameter(head, "start-after")));
    let mut keys: Vec<&str> =
        all.split(' ').filter(|key| key.starts_with(&parameter(head, "prefix")) && order(key) > after).collect();
    keys.sort_by_key(|key| order(key));
    let listed = keys.iter().take(2).map(|key| format!("<Contents><Key>{key}</Key><Size>1</Size><ETag>e</ETag></Contents>"));
    let next =
        keys.get(2).map(|_| format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{}</NextContinuationToken>", keys[1]));
    answer("200 OK", "", &format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(listed.chain(next))))
}

async fn canned(reply: impl Fn(&str) -> String + Send + Sync + 'static) -> Arc<dyn Store> {
    Arc::new(Bucket::open(&url(serve(reply).await, ""), keys()).await.unwrap())
}

#[tokio::test]
async fn a_service_that_lists_by_directories_is_read_whole_and_nothing_of_it_is_overwritten() {
    let bucket = canned(|head| by_directories(head, "a lib/1 lib/2 lib/3/x lib/3.y lib-x/b lib.rs z")).await;
    let (all, part) = (Tree::of("lib.rs=d gone=d"), Tree::of(""));
    all.touch("lib.rs", 0);
    run(bucket.clone(), all.store(), |it| it.delete_dst = true).await.done();
    assert_eq!(all.words(), "a=x lib-x/b=x lib.rs=d lib/1=x lib/2=x lib/3.y=x lib/3/x=x z=x");
    let bounds = (b"lib.rs".to_vec(), Some(b"lib/2".to_vec()));
    run(bucket.clone(), part.store(), |it| (it.selection.start, it.selection.end) = bounds).await.done();
    assert_eq!(part.words(), "lib.rs=x lib/1=x lib/2=x");
    assert_eq!(run(part.store(), bucket, |_| {}).await.done().copied, 0);
}

#[tokio::test]
async fn the_copy_of_an_object_that_the_listing_leaves_out_stays() {
    let bucket = canned(|head| by_directories(head, "a z")).await;
    let tree = Tree::of("a/hidden=x gone=d z=x");
    for dry in [true, false] {
        let outcome = run(bucket.clone(), tree.store(), |it| (it.delete_dst, it.dry) = (true, dry)).await;
        assert!(outcome.failures.contains("a/hidden stays") && outcome.counts.failed >= 1, "{}", outcome.failures);
    }
    assert_eq!(tree.words(), "a/hidden=x z=x");
}

#[tokio::test]
async fn markers_of_every_form_are_directories_for_a_file_system_and_objects_for_a_bucket() {
    const FILES: &str = "emr/f=1 emr2=1 plain.csv=1 plain= table.csv=1 table/f=1 top/both/f=1";
    let served = Served::start().await;
    let objects = served.objects().await;
    let markers = ["emr_$folder$", "lone_$folder$", "table", "top", "top/both", "top/both/", "top/both_$folder$"];
    for (key, content) in FILES.split(' ').map(|word| word.split_once('=').unwrap()).chain(markers.map(|key| (key, ""))) {
        objects.put(&format!("from/{key}"), content.into()).await.unwrap();
    }
    let (source, files, tree) = (served.store("from").await, Tree::of("table="), Tree::of(""));
    run(source.clone(), files.store(), |it| it.delete_dst = true).await.done();
    assert_eq!(files.words(), FILES);
    assert_eq!(run(files.store(), source.clone(), |it| it.delete_dst = true).await.done().deleted_dst, 0);
    for copied in [12, 0] {
        let counts = run(source.clone(), tree.store(), |it| (it.dirs, it.delete_dst) = (true, true)).await.done();
        assert_eq!((counts.copied, counts.deleted_dst, tree.words()), (copied, 0, FILES.replace("plain.csv", "lone/ plain.csv")));
    }
    assert_eq!(run(source.clone(), served.store("to").await, |it| it.dirs = true).await.done().copied, 14);

    run(source.clone(), files.store(), |it| it.delete_src_after = true).await.done();
    assert_eq!(run(source, files.store(), |_| {}).await.done().copied, 0, "the markers that stay meet directories");
    run(served.store("to").await, tree.store(), |it| (it.dirs, it.delete_src_after) = (true, true)).await.done();
    let left: Vec<String> = objects.list("to/", None).map_ok(|(object, _)| object.name).try_collect().await.unwrap();
    assert!(left.iter().all(|key| key.starts_with("to/top/both")), "only a second marker of one directory stays: {left:?}");
}

#[tokio::test]
async fn an_object_that_gets_only_errors_fails_alone() {
    let broken = || answer("500 Internal Server Error", "", "<Error><Code>InternalError</Code></Error>");
    let bucket = canned(move |head| if head.contains(" /shore/b") { broken() } else { by_directories(head, "a b c") }).await;
    let tree = Tree::of("");
    let outcome = run(bucket, tree.store(), |it| it.threads = 1.try_into().unwrap()).await;
    assert_eq!((outcome.ended, outcome.counts.failed, tree.words().as_str()), (Ok(()), 1, "a=x c=x"), "{}", outcome.failures);
}

#[tokio::test]
async fn a_completion_that_fails_after_its_status_is_repeated() {
    let completions = Arc::new(AtomicU32::new(0));
    let counted = completions.clone();
    let bucket = canned(move |head| {
        let body = match head.lines().next().unwrap() {
            line if line.contains("list-type") => "<ListBucketResult></ListBucketResult>",
            line if line.contains("?uploads") => {
                "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>"
            }
            line if !line.starts_with("POST") => "",
            _ if counted.fetch_add(1, SeqCst) == 0 => "<Error><Code>InternalError</Code></Error>",
            _ => "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>",
        };
        answer("200 OK", "etag: \"e\"\r\n", body)
    });
    let tree = Tree::of("");
    fs::write(tree.path("large"), vec![1; PART_BYTES as usize + 1]).unwrap();
    assert_eq!((run(tree.store(), bucket.await, |_| {}).await.done().copied, completions.load(SeqCst)), (1, 2));
}
