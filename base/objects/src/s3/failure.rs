//! Classifies the errors of Amazon's SDK, and the codes of S3 and of the services that imitate it.

use super::checksum::MISMATCHES;
use super::headers::Headers;
use crate::BucketError;
use crate::remote::{Failure, Refusal, Target, causes};
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use farshore_types::BucketOptions;
use std::error::Error;

/// Where Amazon says in which region a bucket is.
pub(super) const REGION_HEADER: &str = "x-amz-bucket-region";
/// The embedded server's error code for an object that is damaged on its disk.
const CODE_CORRUPT: &str = "ObjectCorrupt";

/// Suffixes of the error codes for a full bucket. Some services send them with status 400 or 403.
const FULL: [&str; 2] = ["QuotaExceeded", "StorageFull"];

const KMS_THROTTLED: &str = "KMS.ThrottlingException";
const KMS_MEND: &str = "the key for encryption must be enabled, lie in the bucket's region, and allow kms:GenerateDataKey and kms:Decrypt. \
                        Amazon looks for an alias in the caller's own account, so write the key's full ARN as `kms_key`";

impl Target<'_> {
    pub(super) fn failure<E>(self, error: &SdkError<E, HttpResponse>) -> Failure
    where
        E: ProvideErrorMetadata + Error + 'static,
    {
        match error {
            SdkError::DispatchFailure(failure) if failure.is_io() => self.broken(error),
            // Usually missing credentials or an invalid address; the message says which.
            SdkError::DispatchFailure(_) => Failure::Final(self.unreachable(causes(error))),
            SdkError::ServiceError(context) => {
                let (raw, code) = (context.raw(), error.code().unwrap_or_default());
                let (status, message) = (raw.status().as_u16(), error.message().unwrap_or_default());
                self.s3_answer(status, code, message, raw.headers().get(REGION_HEADER))
            }
            SdkError::ResponseError(_) => Failure::Again(self.unreachable(causes(error))),
            _ => Failure::Final(self.other(causes(error))),
        }
    }

    /// Explains a 501 to a conditional write. The answer seldom says which header it means.
    pub(super) fn without_conditions(self, message: Option<&str>, options: &BucketOptions) -> Failure {
        let others = Vec::from_iter(Headers::of_new_objects(options).map(|(name, _)| name)).join(", ");
        let first =
            if others.is_empty() { others } else { format!("try the URL without the options that add {others}; or else ") };
        Failure::Final(self.other(format!(
            "the service answers 501 to a conditional write ({}). Without the conditions `If-None-Match` and `If-Match` one writer could \
             replace another's object, so a volume needs them: {first}use another service, or a newer version of this one",
            message.unwrap_or("not implemented")
        )))
    }

    /// Classifies an S3 error response. `region` is the header in which the answer names the bucket's region.
    pub fn s3_answer(self, status: u16, code: &str, message: &str, region: Option<&str>) -> Failure {
        self.elsewhere(status, code, message, region).unwrap_or_else(|| self.refused(status, code, message))
    }

    /// Whether an answer says that the bucket is in another region than the one that the request was signed for. Answers to HEAD have no
    /// code, only a header.
    fn elsewhere(self, status: u16, code: &str, message: &str, header: Option<&str>) -> Option<Failure> {
        match code {
            "PermanentRedirect" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" => {}
            // Amazon answers 307 for a new bucket that is called by the name of another region.
            "" | "TemporaryRedirect" if matches!(status, 301 | 307 | 400) && header.is_some() => {}
            _ => return None,
        }
        // "the region 'us-east-1' is wrong; expecting 'eu-west-1'"
        let expected = || message.split_once("expecting '")?.1.split('\'').next();
        let region = header.or_else(expected).map(str::to_owned);
        Some(Failure::Final(BucketError::WrongRegion { bucket: self.bucket.to_owned(), region }))
    }

    /// Classifies an answer with an error status.
    fn refused(self, status: u16, code: &str, message: &str) -> Failure {
        let (bucket, object) = (self.bucket.to_owned(), self.object.to_owned());
        let detail = format!("{status} {code} {message}").trim_end().to_owned();
        match (status, code) {
            (_, "NoSuchBucket") => self.no_bucket(),
            (404, "NoSuchKey") => self.no_object(),
            (_, CODE_CORRUPT) => Failure::Final(match checksums_of(message) {
                Some((expected, found)) => BucketError::Corrupt { bucket, object, expected, found },
                None => BucketError::Damaged { bucket, object, detail },
            }),
            (_, code) if FULL.iter().any(|full| code.ends_with(full)) => {
                Failure::Final(BucketError::Full { bucket, object, detail })
            }
            (_, "RequestTimeTooSkewed") => self.denied(format!("this machine's clock is wrong: {detail}"), Refusal::Clock),
            (_, "ExpiredToken" | "TokenRefreshRequired") => self.expired(detail),
            // Amazon answers 400 to a HEAD whose keys have expired.
            (400 | 401 | 403, "") => self.denied(detail, Refusal::Unspecified),
            (_, "InvalidToken") => self.denied(detail, Refusal::Keys),
            (_, "InvalidObjectState") => self.archived(&detail, "restore it with `aws s3api restore-object`"),
            (400 | 403, code) if code.starts_with("KMS.") && code != KMS_THROTTLED || message.contains("kms:") => {
                Failure::Refused(BucketError::Denied { bucket, object, detail: format!("{detail}; {KMS_MEND}") }, Refusal::Keys)
            }
            (_, "SlowDown" | KMS_THROTTLED) => Failure::Busy(BucketError::Throttled { bucket, object }),
            // The content was changed on its way.
            (400, code) if MISMATCHES.contains(&code) => Failure::Again(BucketError::Unreachable { bucket, object, detail }),
            // S3 answers 409 when it has seen two concurrent conditional writes of one key and decided neither.
            (409, _) | (_, "RequestTimeout") => Failure::Again(BucketError::Throttled { bucket, object }),
            // An operation that takes long begins its answer before it knows the outcome.
            (200, "InternalError" | "ServiceUnavailable") => Failure::Again(self.unreachable(detail)),
            _ => self.status(status, detail),
        }
    }
}

/// The two checksums in the embedded server's message about a corrupt object.
fn checksums_of(message: &str) -> Option<(u32, u32)> {
    let mut numbers = message.split("0x").skip(1).map(|behind| u32::from_str_radix(behind.get(..8)?, 16).ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: Target<'static> = Target { bucket: "s3://b", prefix: "", object: "o" };

    #[test]
    fn statuses_mean_what_the_caller_must_do() {
        let transient = |status, code| match TARGET.refused(status, code, "") {
            Failure::Unmet(_) => None,
            other => Some(other.error().is_transient()),
        };
        for (status, code) in
            [(503, "SlowDown"), (429, ""), (500, "InternalError"), (502, ""), (409, "ConditionalRequestConflict")]
        {
            assert_eq!(transient(status, code), Some(true), "{status} {code}");
        }
        for (status, code) in [(403, "AccessDenied"), (404, "NoSuchKey"), (404, "NoSuchBucket"), (400, ""), (507, "Full")] {
            assert_eq!(transient(status, code), Some(false), "{status} {code}");
        }
        assert_eq!(transient(412, "PreconditionFailed"), None);
    }

    #[test]
    fn a_full_bucket_is_neither_denied_nor_down() {
        for (status, code) in
            [(507, ""), (507, "InsufficientStorage"), (403, "QuotaExceeded"), (400, "XMinioAdminBucketQuotaExceeded")]
        {
            let failure = TARGET.refused(status, code, "");
            assert!(matches!(failure, Failure::Final(BucketError::Full { .. })), "{status} {code}: {failure:?}");
        }
    }

    #[test]
    fn refusals_tell_whether_the_keys_or_the_clock_are_wrong() {
        let why = |status, code| match TARGET.refused(status, code, "") {
            Failure::Refused(BucketError::Denied { .. }, why) => why,
            other => panic!("{status} {code}: {other:?}"),
        };
        assert_eq!(why(403, "RequestTimeTooSkewed"), Refusal::Clock);
        assert_eq!(why(403, ""), Refusal::Unspecified, "an answer to HEAD");
        for code in ["InvalidAccessKeyId", "SignatureDoesNotMatch", "AccessDenied"] {
            assert_eq!(why(403, code), Refusal::Keys, "{code}");
        }
        let expired = TARGET.refused(400, "ExpiredToken", "");
        assert!(matches!(expired, Failure::Refused(BucketError::Expired { .. }, Refusal::Keys)), "{expired:?}");
    }

    #[test]
    fn a_process_without_free_descriptors_does_not_blame_the_bucket() {
        use aws_sdk_s3::operation::get_object::GetObjectError;
        use aws_smithy_runtime_api::client::result::ConnectorError;
        let failure = |code| {
            let inner = ConnectorError::io(std::io::Error::from_raw_os_error(code).into());
            TARGET.failure(&SdkError::<GetObjectError, HttpResponse>::dispatch_failure(inner))
        };
        assert!(matches!(failure(libc::EMFILE), Failure::Again(BucketError::TooManyFiles { .. })));
        assert!(matches!(failure(libc::ECONNREFUSED), Failure::Again(BucketError::Unreachable { .. })));
    }

    #[test]
    fn a_missing_bucket_is_not_a_missing_object() {
        let Failure::Final(error) = TARGET.refused(404, "NoSuchBucket", "") else { panic!("it is final") };
        assert!(matches!(error, BucketError::NoBucket { .. }), "{error}");
    }

    #[test]
    fn a_bucket_in_another_region_says_in_which() {
        let malformed = "The authorization header is malformed; the region 'us-east-1' is wrong; expecting 'eu-west-1'";
        let said = [
            (400, "AuthorizationHeaderMalformed", malformed, None),
            (301, "PermanentRedirect", "", Some("eu-west-1")),
            (301, "", "", Some("eu-west-1")),
            (400, "", "", Some("eu-west-1")),
        ];
        for (status, code, message, header) in said {
            let Some(Failure::Final(error)) = TARGET.elsewhere(status, code, message, header) else { panic!("{status} {code}") };
            assert_eq!(error, BucketError::WrongRegion { bucket: "s3://b".to_owned(), region: Some("eu-west-1".to_owned()) });
        }
        assert!(TARGET.elsewhere(403, "", "", Some("eu-west-1")).is_none(), "Amazon names the region of every bucket");
        assert!(TARGET.elsewhere(400, "ExpiredToken", "", Some("eu-west-1")).is_none());
    }

    #[test]
    fn the_servers_word_about_rot_is_understood() {
        let rot = crate::store::StoreError::Corrupt { key: "o".to_owned(), expected: 0x12, found: 0xfedc_ba98 };
        let Failure::Final(error) = TARGET.refused(500, CODE_CORRUPT, &rot.to_string()) else { panic!("it is final") };
        let (bucket, object) = ("s3://b".to_owned(), "o".to_owned());
        assert_eq!(error, BucketError::Corrupt { bucket, object, expected: 0x12, found: 0xfedc_ba98 });
    }
}
