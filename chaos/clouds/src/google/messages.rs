//! The messages of `google.storage.v2` that the fake knows, with only the fields that it uses.

use std::collections::HashMap;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GetObjectRequest {
    #[prost(string, tag = "1")]
    pub bucket: String,
    #[prost(string, tag = "2")]
    pub object: String,
    #[prost(int64, tag = "3")]
    pub generation: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct DeleteObjectRequest {
    #[prost(string, tag = "1")]
    pub bucket: String,
    #[prost(string, tag = "2")]
    pub object: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ListObjectsRequest {
    #[prost(string, tag = "1")]
    pub parent: String,
    #[prost(int32, tag = "2")]
    pub page_size: i32,
    #[prost(string, tag = "3")]
    pub page_token: String,
    #[prost(string, tag = "6")]
    pub prefix: String,
    #[prost(string, tag = "10")]
    pub lexicographic_start: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ListObjectsResponse {
    #[prost(message, repeated, tag = "1")]
    pub objects: Vec<Object>,
    #[prost(string, tag = "3")]
    pub next_page_token: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Object {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, tag = "3")]
    pub generation: i64,
    #[prost(string, tag = "5")]
    pub storage_class: String,
    #[prost(int64, tag = "6")]
    pub size: i64,
    #[prost(message, optional, tag = "16")]
    pub checksums: Option<ObjectChecksums>,
    #[prost(map = "string, string", tag = "22")]
    pub metadata: HashMap<String, String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ObjectChecksums {
    #[prost(fixed32, optional, tag = "1")]
    pub crc32c: Option<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RewriteObjectRequest {
    #[prost(message, optional, tag = "1")]
    pub destination: Option<Object>,
    #[prost(string, tag = "2")]
    pub source_bucket: String,
    #[prost(string, tag = "3")]
    pub source_object: String,
    #[prost(string, tag = "5")]
    pub rewrite_token: String,
    #[prost(int64, optional, tag = "7")]
    pub if_generation_match: Option<i64>,
    #[prost(string, tag = "24")]
    pub destination_name: String,
    #[prost(string, tag = "25")]
    pub destination_bucket: String,
    #[prost(string, tag = "27")]
    pub destination_kms_key: String,
    #[prost(message, optional, tag = "29")]
    pub object_checksums: Option<ObjectChecksums>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RewriteResponse {
    #[prost(bool, tag = "3")]
    pub done: bool,
    #[prost(string, tag = "4")]
    pub rewrite_token: String,
    #[prost(message, optional, tag = "5")]
    pub resource: Option<Object>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GetBucketRequest {
    #[prost(string, tag = "1")]
    pub name: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Bucket {
    #[prost(string, tag = "7")]
    pub storage_class: String,
    #[prost(message, optional, tag = "10")]
    pub lifecycle: Option<Lifecycle>,
    #[prost(message, optional, tag = "22")]
    pub retention_policy: Option<RetentionPolicy>,
    #[prost(message, optional, tag = "31")]
    pub soft_delete_policy: Option<SoftDeletePolicy>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RetentionPolicy {
    #[prost(message, optional, tag = "4")]
    pub retention_duration: Option<Duration>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SoftDeletePolicy {
    #[prost(message, optional, tag = "1")]
    pub retention_duration: Option<Duration>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Duration {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Lifecycle {
    #[prost(message, repeated, tag = "1")]
    pub rule: Vec<Rule>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Rule {
    #[prost(message, optional, tag = "1")]
    pub action: Option<Action>,
    #[prost(message, optional, tag = "2")]
    pub condition: Option<Condition>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Action {
    #[prost(string, tag = "1")]
    pub kind: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Condition {
    #[prost(int32, optional, tag = "1")]
    pub age_days: Option<i32>,
    #[prost(int32, optional, tag = "4")]
    pub num_newer_versions: Option<i32>,
    #[prost(string, repeated, tag = "11")]
    pub matches_prefix: Vec<String>,
}
