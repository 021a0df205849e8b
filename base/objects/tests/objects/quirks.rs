//! Services that depart from S3, and rare answers of Amazon. Each is an imitation, written from reports and documentation.

use crate::amazon::{answering, replying};
use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::{BucketError, BucketUrl, Credentials, Hold, OldVersions, Tag, Tier, check_conditions, open};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn error(status: &str, code: &str, message: &str) -> String {
    answer(status, "", &format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_refuses_a_quoted_tag_replaces_each_version_once() {
    let state = Arc::new(Mutex::new((1, 0)));
    let shared = state.clone();
    let bucket = replying(move |head| {
        let (version, refusals) = &mut *shared.lock().unwrap();
        if head.starts_with("PUT") {
            if header(head, "if-match") != Some(&version.to_string()) {
                *refusals += 1;
                return error("412 Precondition Failed", "PreconditionFailed", "");
            }
            *version += 1;
        }
        answer("200 OK", &format!("etag: \"{version}\"\r\n"), "")
    })
    .await;
    let tag = |version: u32| Tag(format!("\"{version}\""));
    for version in 1..4 {
        assert_eq!(bucket.put_if_same("x", "new".into(), &tag(version)).await, Ok(Some(tag(version + 1))));
    }
    assert_eq!(*state.lock().unwrap(), (4, 1), "the spelling that works is kept");
    assert_eq!(bucket.put_if_same("x", "late".into(), &tag(3)).await, Ok(None));
    assert_eq!(*state.lock().unwrap(), (4, 2), "a writer that has lost does not try again");
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_carry_the_checksum_that_the_service_verifies() {
    let (both, crc, md5) = ((true, true), (true, false), (false, true));
    let services = [
        (answer("200 OK", "x-amz-checksum-crc32c: 4waSgw==\r\n", ""), vec![both, crc]),
        (answer("200 OK", "", ""), vec![both, md5]),
        (error("400 Bad Request", "InvalidArgument", "Unsupported header 'x-amz-checksum-crc32c'"), vec![both, md5, md5]),
        (error("501 Not Implemented", "NotImplemented", ""), vec![both, md5, md5]),
    ];
    for (to_crc, expected) in services {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = seen.clone();
        let bucket = replying(move |head| {
            let has_crc = header(head, "x-amz-checksum-crc32c") == Some("4waSgw==");
            record.lock().unwrap().push((has_crc, header(head, "content-md5") == Some("JfnnlDI7RTiF9RgfG2JNCw==")));
            if has_crc { to_crc.clone() } else { answer("200 OK", "", "") }
        })
        .await;
        for name in ["first", "second"] {
            bucket.put_replace(name, "123456789".into()).await.unwrap();
        }
        assert_eq!(*seen.lock().unwrap(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_of_the_probe_that_gets_no_answer_tries_again_alone() {
    let (puts, unlucky) = (AtomicU32::new(0), Mutex::new(None));
    let deletes = Arc::new(AtomicU32::new(0));
    let counted = deletes.clone();
    let bucket = replying(move |head| {
        if !head.starts_with("PUT") {
            counted.fetch_add(head.starts_with("DELETE").into(), Ordering::Relaxed);
            return answer("200 OK", "", "");
        }
        // All four attempts of the first writer to arrive end without an answer. Writers differ in their checksums.
        let writer = header(head, "x-amz-meta-farshore-crc32c").unwrap().to_owned();
        let mut unlucky = unlucky.lock().unwrap();
        let (first, attempts) = unlucky.get_or_insert((writer.clone(), 0));
        if *first == writer && *attempts < 4 {
            *attempts += 1;
            return String::new();
        }
        answer(if puts.fetch_add(1, Ordering::Relaxed) == 0 { "200 OK" } else { "412 Precondition Failed" }, "", "")
    })
    .await;
    assert_eq!(check_conditions(&bucket, "demo/probe").await, Ok(()));
    assert_eq!(deletes.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_that_meets_a_stall_is_repeated_and_both_objects_are_removed() {
    let (puts, deleted) = (AtomicU32::new(0), Arc::new(Mutex::new(Vec::new())));
    let record = deleted.clone();
    let bucket = replying(move |head| match head.split([' ', '?']).collect::<Vec<_>>()[..2] {
        ["PUT", "/shore/probe"] => String::new(),
        ["PUT", _] if puts.fetch_add(1, Ordering::Relaxed) > 0 => answer("412 Precondition Failed", "", ""),
        ["DELETE", path] => {
            record.lock().unwrap().push(path.to_owned());
            answer("204 No Content", "", "")
        }
        _ => answer("200 OK", "", ""),
    })
    .await;
    assert_eq!(check_conditions(&bucket, "probe").await, Ok(()));
    assert_eq!(*deleted.lock().unwrap(), ["/shore/probe", "/shore/probe_again", "/shore/probe"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_and_attributes_tell_archives_from_classes_that_are_read_at_once() {
    let classes = ["DEEP_ARCHIVE", "GLACIER", "GLACIER_IR", "INTELLIGENT_TIERING", "STANDARD_IA"];
    let bucket = replying(move |head| {
        let Some(key) = head.strip_prefix("HEAD /shore/").and_then(|rest| rest.split([' ', '?']).next()) else {
            let entry = |class| format!("<Contents><Key>{class}</Key><StorageClass>{class}</StorageClass></Contents>");
            return answer("200 OK", "", &format!("<ListBucketResult>{}</ListBucketResult>", classes.map(entry).concat()));
        };
        match key {
            "unread" => {
                answer("200 OK", "x-amz-storage-class: INTELLIGENT_TIERING\r\nx-amz-archive-status: ARCHIVE_ACCESS\r\n", "")
            }
            class => answer("200 OK", &format!("x-amz-storage-class: {class}\r\n"), ""),
        }
    })
    .await;
    let listed = Vec::from_iter(bucket.list("", None, 10).await.unwrap().objects.iter().map(|object| object.tier));
    assert_eq!(listed, [Tier::Archived, Tier::Archived, Tier::Online, Tier::Unknown, Tier::Online]);
    for (name, is_archived) in classes.into_iter().chain(["unread"]).zip([true, true, false, false, false, true]) {
        assert_eq!(bucket.head(name).await.unwrap().is_archived(), is_archived, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rare_refusals_name_their_cause_and_the_way_round() {
    let refused = async |status, code, message| replying(move |_| error(status, code, message)).await.get("x").await.unwrap_err();
    let archived = refused("403 Forbidden", "InvalidObjectState", "not valid for the object's access tier").await;
    assert!(matches!(&archived, BucketError::Archived { restore, .. } if restore.contains("restore-object")), "{archived:?}");
    let absent_key = refused("400 Bad Request", "KMS.NotFoundException", "Alias alias/farshore is not found.").await;
    for key in [absent_key, refused("403 Forbidden", "AccessDenied", "not authorized to perform: kms:Decrypt").await] {
        assert!(matches!(&key, BucketError::Denied { detail, .. } if detail.contains("full ARN")), "{key:?}");
    }
    assert!(refused("400 Bad Request", "KMS.ThrottlingException", "").await.is_transient());
    let redirected = refused("307 Temporary Redirect", "TemporaryRedirect", "").await;
    assert!(redirected.to_string().contains("write the bucket's own address and region"), "{redirected}");
    let body = "<Error><Code>TemporaryRedirect</Code></Error>";
    let young = answering("307 Temporary Redirect", "x-amz-bucket-region: eu-west-1\r\n", body).await;
    for error in [young.get("x").await.unwrap_err(), young.head("x").await.unwrap_err()] {
        assert!(matches!(&error, BucketError::WrongRegion { region: Some(region), .. } if region == "eu-west-1"), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_bucket_is_not_listed() {
    let address = serve(|_| answer("200 OK", "", "<ListBucketResult></ListBucketResult>")).await;
    let url = BucketUrl::parse(&format!("s3://shore--use1-az4--x-s3?endpoint=http://{address}")).unwrap();
    let error = open(&url, Some(Credentials::new("a", "b"))).await.unwrap().list("demo/", None, 1).await.unwrap_err();
    assert!(error.to_string().contains("use a general purpose bucket"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_tiers_are_a_harmful_rule_for_objects_that_come_into_intelligent_tiering() {
    let address = serve(|head| {
        let tiering =
            "<Id>cold</Id><Status>Enabled</Status><Tiering><AccessTier>ARCHIVE_ACCESS</AccessTier><Days>90</Days></Tiering>";
        let list = "ListBucketIntelligentTieringConfigurationsOutput";
        if head.contains("?intelligent-tiering") {
            answer(
                "200 OK",
                "",
                &format!("<{list}><IntelligentTieringConfiguration>{tiering}</IntelligentTieringConfiguration></{list}>"),
            )
        } else {
            error("404 Not Found", "NoSuchLifecycleConfiguration", "")
        }
    })
    .await;
    let effects = async |class: &str| {
        let url = BucketUrl::parse(&format!("s3+http://{address}/shore?storage_class={class}")).unwrap();
        let rules = open(&url, Some(Credentials::new("a", "b"))).await.unwrap().lifecycle_rules().await.unwrap().unwrap();
        rules.into_iter().map(|rule| rule.effect).collect::<Vec<_>>()
    };
    assert_eq!(
        effects("INTELLIGENT_TIERING").await,
        ["of Intelligent-Tiering archives objects that nobody has read for 90 days"]
    );
    assert!(effects("STANDARD").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn old_versions_expire_only_by_a_rule_that_covers_all_of_them() {
    let found = async |version: &'static str, prefix: &'static str, more: &'static str| {
        let end = format!("<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays>{more}</NoncurrentVersionExpiration>");
        let filter = if prefix.starts_with('<') { prefix.to_owned() } else { format!("<Prefix>{prefix}</Prefix>") };
        let rule = format!("<Rule><Status>Enabled</Status><Filter>{filter}</Filter>{end}</Rule>");
        let bucket = replying(move |head| match head.starts_with("HEAD") {
            true => answer("200 OK", &format!("x-amz-version-id: {version}\r\n"), ""),
            false if prefix == "secret" => error("403 Forbidden", "AccessDenied", ""),
            false => answer("200 OK", "", &format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>")),
        });
        bucket.await.retention("demo/probe").await.unwrap().versions
    };
    assert_eq!(found("null", "", "").await, OldVersions::Dropped);
    assert_eq!(found("7", "demo/", "").await, OldVersions::Expire { days: 3 });
    assert_eq!(found("7", "demo/pro", "").await, OldVersions::Kept);
    assert_eq!(found("7", "", "<NewerNoncurrentVersions>1</NewerNoncurrentVersions>").await, OldVersions::Kept);
    assert_eq!(found("7", "<ObjectSizeGreaterThan>9</ObjectSizeGreaterThan>", "").await, OldVersions::Kept);
    assert_eq!(found("7", "secret", "").await, OldVersions::KeptUnlessRule);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_have_the_signed_headers_that_a_policy_demands_and_only_where_they_belong() {
    let address = serve(|head| {
        let signed = header(head, "authorization").unwrap();
        let has = |name, value| header(head, name) == Some(value) && signed.contains(name);
        let is_write = head.starts_with("PUT");
        let is_allowed = has("x-amz-request-payer", "requester")
            && has("x-amz-server-side-encryption", "AES256") == is_write
            && has("x-amz-acl", "bucket-owner-full-control") == is_write;
        if is_allowed { answer("200 OK", "", "") } else { error("403 Forbidden", "AccessDenied", "") }
    })
    .await;
    let url = format!("s3+http://{address}/shore?sse=AES256&acl=bucket-owner-full-control&requester_pays=true");
    let bucket = open(&BucketUrl::parse(&url).unwrap(), Some(Credentials::new("a", "b"))).await.unwrap();
    bucket.put_replace("x", "1".into()).await.unwrap();
    bucket.get("x").await.unwrap();
    bucket.head("x").await.unwrap();
    bucket.delete("x").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_retention_and_a_class_with_a_least_duration_are_found() {
    let holds = async |headers: &'static str, lock: String| {
        let bucket = replying(move |head| match head {
            _ if head.starts_with("HEAD") => answer("200 OK", headers, ""),
            _ if head.contains("?object-lock") => lock.clone(),
            _ => error("404 Not Found", "NoSuchLifecycleConfiguration", ""),
        });
        bucket.await.retention("demo/probe").await.unwrap().holds
    };
    let enabled = |rule: &str| {
        let body =
            format!("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>");
        answer("200 OK", "", &body)
    };
    let (versioned, denied) = ("x-amz-version-id: 7\r\n", || error("403 Forbidden", "AccessDenied", ""));
    let years = enabled("<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Years>2</Years></DefaultRetention></Rule>");
    assert_eq!(holds(versioned, years).await, [Hold::Locked { setting: "Object Lock", days: Some(730) }]);
    assert_eq!(holds(versioned, enabled("")).await, []);
    assert_eq!(holds(versioned, error("404 Not Found", "ObjectLockConfigurationNotFoundError", "")).await, []);
    assert!(matches!(holds(versioned, denied()).await[..], [Hold::Unread { .. }]));
    let cold = holds("x-amz-storage-class: GLACIER_IR\r\n", denied()).await;
    assert_eq!(cold, [Hold::LeastDuration { class: "GLACIER_IR".to_owned(), days: 90 }]);
}
