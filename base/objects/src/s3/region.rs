//! Finds the region of a bucket at Amazon whose URL names none.
//!
//! Amazon serves a bucket only at the address of its region, and a machine's own region says nothing about the buckets of other regions.
//! So a HeadBucket precedes the first request. Every region answers it with the bucket's region, even if it refuses the caller. Following
//! redirects would not do: not all of them name the region, and an upload may lose its connection before it has read one.

use super::failure::REGION_HEADER;
use crate::BucketUrl;
use crate::remote::{Failure, Target};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::Region;
use std::sync::OnceLock;

/// A client for the bucket's region.
pub(super) struct Regional {
    /// Signs for the URL's region, or else for the machine's.
    first: Client,
    /// Unset until the bucket's region is known.
    located: OnceLock<Client>,
}

impl Regional {
    /// A region or an endpoint in the URL is taken at its word.
    pub fn new(client: Client, url: &BucketUrl) -> Regional {
        Regional::of(client, url.options().region.is_some() || url.endpoint().is_some())
    }

    fn of(first: Client, is_located: bool) -> Regional {
        Regional { located: if is_located { first.clone().into() } else { OnceLock::new() }, first }
    }

    /// The same with another client, which `make` derives from the present one and gives its region.
    pub async fn replaced<E, F>(&self, make: impl FnOnce(Client) -> F) -> Result<Regional, E>
    where
        F: Future<Output = Result<Client, E>>,
    {
        let located = self.located.get();
        Ok(Regional::of(make(located.unwrap_or(&self.first).clone()).await?, located.is_some()))
    }

    /// Concurrent first requests each ask, so that none waits for a connection that its watch does not see.
    pub async fn get(&self, bucket: &str, target: Target<'_>) -> Result<&Client, Failure> {
        if let Some(client) = self.located.get() {
            return Ok(client);
        }
        let named = match Box::pin(self.first.head_bucket().bucket(bucket).send()).await {
            Ok(answer) => answer.bucket_region,
            Err(error) => match error.raw_response().map(|raw| (raw.status().as_u16(), raw.headers().get(REGION_HEADER))) {
                Some((_, Some(region))) => Some(region.to_owned()),
                // The answer to the request itself has a body, which says whether the bucket is missing or the keys are wrong.
                Some((300..=405, None)) => return Ok(&self.first),
                _ => return Err(target.failure(&error)),
            },
        };
        Ok(self.located.get_or_init(|| match named {
            Some(region) => Client::from_conf(self.first.config().to_builder().region(Region::new(region)).build()),
            None => self.first.clone(),
        }))
    }
}
