//! Takes the place of `sources.rs` in a program that can open no cloud's bucket.

use super::Reference;
use crate::volume::read::blocks::BlockError;
use bytes::Bytes;
use farshore_objects::BucketUrl;
use std::future::{Ready, ready};
use std::ops::Range;

pub(super) struct Sources;

impl Sources {
    pub fn new() -> Sources {
        Sources
    }

    pub fn read(&self, url: &BucketUrl, _: &Reference, _: Range<u64>) -> Ready<Result<Bytes, BlockError>> {
        let why = format!("{url}: this program cannot read imported files; build it with the feature `s3` of farshore-client");
        ready(Err(BlockError::Failed(why)))
    }
}
