//! Knows the time of a bucket's service from its last answer.
//!
//! The SDK corrects the time of its own requests, but not that of a signature which it hands out. By a clock that is ahead, such a signature
//! would outlast the revocation of its token.

use aws_sdk_s3::config::interceptors::BeforeDeserializationInterceptorContextRef;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
use aws_smithy_runtime_api::box_error::BoxError;
use farshore_types::Locked;
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime};

/// The date of the last answer, and when that came.
#[derive(Clone, Debug, Default)]
pub(super) struct BucketClock(Arc<Mutex<Option<(SystemTime, Instant)>>>);

impl BucketClock {
    /// The service's time or an earlier one, however this machine's clock is set meanwhile. `None` before the first answer.
    pub fn now(&self) -> Option<SystemTime> {
        self.0.locked().map(|(date, heard)| date + heard.elapsed())
    }
}

impl Intercept for BucketClock {
    fn name(&self) -> &'static str {
        "BucketClock"
    }

    /// For a service that tells no time, this machine's clock counts, and the probe of signatures compares the two.
    fn read_after_transmit(
        &self,
        context: &BeforeDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let date = context.response().headers().get("date");
        let date = date.and_then(|text| DateTime::from_str(text, DateTimeFormat::HttpDate).ok()?.try_into().ok());
        *self.0.locked() = Some((date.unwrap_or_else(SystemTime::now), Instant::now()));
        Ok(())
    }
}
