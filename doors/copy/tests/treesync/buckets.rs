//! Buckets over the wire: listings, versions and parts.

use crate::support::{Planted, Served, Tree, keys, next_second, run, url};
use bytes::Bytes;
use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::{ObjectMeta, PinnedError, PlainBucket};
use farshore_treesync::{Bucket, Content, Error, ErrorKind, PART_BYTES};
use futures::{StreamExt, TryStreamExt, stream};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

async fn listed(objects: &PlainBucket) -> Vec<ObjectMeta> {
    objects.list("", None).map_ok(|(object, _)| object).try_collect().await.unwrap()
}

#[tokio::test]
async fn a_read_gives_the_listed_version_or_fails() {
    let served = Served::start().await;
    let objects = served.objects().await;
    objects.put("o", "0123456789".into()).await.unwrap();
    let first = listed(&objects).await.remove(0);
    assert_eq!(objects.read(&first, 2..5).await.unwrap(), "234");
    for later in ["9876543210", "0"] {
        objects.put("o", later.into()).await.unwrap();
        for range in [2..5, 0..10] {
            assert!(matches!(objects.read(&first, range).await, Err(PinnedError::Changed { .. })), "{later}");
        }
    }
}

#[tokio::test]
async fn names_markers_and_bounds_pass_through_a_bucket() {
    const ALL: &str = "a+b%20&<c=1 a/b=2 empty/ zero= é/.x=3";
    let (served, source, back, part) = (Served::start().await, Tree::of(ALL), Tree::of(""), Tree::of(""));
    run(source.store(), served.store("p").await, |it| (it.dirs, it.check_new) = (true, true)).await.done();
    run(served.store("p").await, back.store(), |it| it.dirs = true).await.done();
    assert_eq!(back.words(), ALL);
    let bounds = (b"a/b".to_vec(), Some(b"zero".to_vec()));
    run(served.store("p").await, part.store(), |it| (it.selection.start, it.selection.end) = bounds).await.done();
    assert_eq!(part.words(), "a/b=2 zero=");
    assert_eq!(
        run(source.store(), served.store("p").await, |it| it.links = true).await.ended.unwrap_err().kind,
        ErrorKind::Usage
    );
    run(served.store("p").await, back.store(), |it| (it.dirs, it.delete_src) = (true, true)).await.done();
    assert_eq!(listed(&served.objects().await).await, []);
}

#[tokio::test]
async fn a_change_that_keeps_the_size_passes_through_a_bucket() {
    let (served, source, back) = (Served::start().await, Tree::of("f="), Tree::of("f=0"));
    for content in ["1", "2"] {
        fs::write(source.path("f"), content).unwrap();
        back.touch("f", 1000);
        assert_eq!(run(source.store(), served.store("").await, |_| {}).await.done().copied, 1);
        run(served.store("").await, back.store(), |_| {}).await.done();
        assert_eq!(back.words(), source.words());
    }
    fs::write(source.path("f"), "3").unwrap();
    source.touch("f", 1000);
    next_second().await;
    for copied in [1, 0] {
        assert_eq!(run(source.store(), served.store("").await, |_| {}).await.done().copied, copied);
    }
    assert_eq!(run(source.store(), served.store("").await, |it| it.check_all = true).await.done().copied, 0);
}

#[tokio::test]
async fn an_upload_that_fails_leaves_the_old_object_and_no_part_but_those_of_others() {
    let (served, source) = (Served::start().await, Tree::of(""));
    let objects = served.objects().await;
    objects.put("large", "old".into()).await.unwrap();
    let foreign = objects.begin("large").await.unwrap().unwrap();
    let tag = objects.put_part(&foreign, 1, &Bytes::from("foreign")).await.unwrap();
    fs::write(source.path("large"), vec![1; PART_BYTES as usize + 1]).unwrap();
    let failing = Planted::content(served.store("").await, |Content { size, parts }| Content {
        size,
        parts: parts.take(1).chain(stream::iter([Err(Error::new(ErrorKind::Entry, "planted"))])).boxed(),
    });
    assert_eq!(run(source.store(), failing, |_| {}).await.failures, "planted\n");
    assert_eq!(listed(&objects).await.iter().map(|object| object.size).collect::<Vec<_>>(), [3]);
    assert_eq!(run(source.store(), served.store("").await, |it| it.check_new = true).await.done().copied, 1);
    assert_eq!((listed(&objects).await.len(), served.parts()), (1, 1));
    objects.complete(&foreign, &[tag]).await.unwrap();
}

#[tokio::test]
async fn a_second_page_that_is_refused_cut_short_or_out_of_order_deletes_nothing() {
    let page = |key: &str, rest: &str| {
        answer(
            "200 OK",
            "",
            &format!("<ListBucketResult><Contents><Key>{key}</Key><Size>1</Size></Contents>{rest}</ListBucketResult>"),
        )
    };
    let first = page("m", "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>");
    for (second, left) in [
        (answer("403 Forbidden", "", "<Error><Code>AccessDenied</Code></Error>"), "a=d m=x n=x z=d"),
        (page("n", "<IsTruncated>true</IsTruncated>"), "a=d m=x n=x z=d"),
        (page("b", ""), "a=d m=x n=x z=d"),
        (page("n", ""), "m=x n=x"),
    ] {
        let (first, destination) = (first.clone(), Tree::of("a=d m=x n=x z=d"));
        ["m", "n"].into_iter().for_each(|name| destination.touch(name, 0));
        let address = serve(move |head| match head {
            _ if head.starts_with("HEAD") => answer("404 Not Found", "", ""),
            _ if head.contains("continuation-token") => second.clone(),
            _ => first.clone(),
        });
        let address = address.await;
        let source = Arc::new(Bucket::open(&url(address, ""), keys()).await.unwrap());
        let outcome = run(source, destination.store(), |it| it.delete_dst = true).await;
        assert_eq!((destination.words().as_str(), outcome.ended.is_ok()), (left, left == "m=x n=x"), "{:?}", outcome.ended);
    }
}

#[tokio::test]
async fn law_36_bytes_that_lack_the_checksum_of_the_service_are_not_copied_and_their_source_stays() {
    /// The MD5 and the CRC-32 of `123456789`. The ETag of an upload in parts is no MD5, nor is that of an object under a key of the customer's.
    const SUMS: [(&str, &str); 3] = [
        ("25f9e794323b453885f5181f1b624d0b", ""),
        ("0123456789abcdef0123456789abcdef-2", "x-amz-checksum-crc32: y/Q5Jg==\r\nx-amz-checksum-type: FULL_OBJECT\r\n"),
        ("0123456789abcdef0123456789abcdef", "x-amz-checksum-crc32: y/Q5Jg==\r\nx-amz-server-side-encryption: aws:kms\r\n"),
    ];
    for ((etag, sum), body) in SUMS.into_iter().flat_map(|sum| [(sum, "123456789"), (sum, "123456780")]) {
        let is_deleted = Arc::new(AtomicBool::new(false));
        let deleted = is_deleted.clone();
        let address = serve(move |head| {
            let listed = format!("<Contents><Key>o</Key><Size>9</Size><ETag>\"{etag}\"</ETag></Contents>");
            let headers = format!("etag: \"{etag}\"\r\n");
            match head.split(' ').next() {
                _ if head.contains("list-type") => {
                    answer("200 OK", "", &format!("<ListBucketResult>{listed}</ListBucketResult>"))
                }
                _ if !head.contains(" /shore/o") => answer("404 Not Found", "", ""),
                Some("GET") => answer("200 OK", &headers, body),
                Some("HEAD") => answer("200 OK", &format!("{headers}{sum}"), body),
                _ => {
                    deleted.store(true, Ordering::SeqCst);
                    answer("204 No Content", "", "")
                }
            }
        });
        let (source, destination) = (Arc::new(Bucket::open(&url(address.await, ""), keys()).await.unwrap()), Tree::of(""));
        let outcome = run(source, destination.store(), |it| it.delete_src_after = true).await;
        let expected = if body == "123456789" { ("o=123456789", true, false) } else { ("", false, true) };
        let words = destination.words();
        let found = (&*words, is_deleted.load(Ordering::SeqCst), outcome.failures.contains("checksum"));
        assert_eq!(found, expected, "{etag} {body}: {:?} {}", outcome.ended, outcome.failures);
    }
}
