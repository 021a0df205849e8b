//! Sends OpenDAL's requests over the connections that all buckets use, and keeps the last answer for the task that asked.
//!
//! OpenDAL's errors have neither the status nor the code of an answer, and their text quotes whole requests. Its reads drop an object's
//! metadata for most services, and fail for a range that reaches beyond the object's end.

use crate::alibaba::{self, Signer};
use bytes::Bytes;
use farshore_objects::remote::{Failure, Http, Target, xml_text};
use http::{Request, Response};
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport, HttpTransporter, OperationContext};
use std::cell::Cell;

type Answer = Response<Bytes>;

tokio::task_local! {
    static LAST: Cell<Option<Result<Answer, Box<dyn std::error::Error + Send + Sync>>>>;
}

pub(crate) fn context(http: Http, signer: Option<Signer>) -> OperationContext {
    OperationContext::new().with_http_transport(HttpTransporter::new(Transport { http, signer }))
}

struct Transport {
    http: Http,
    signer: Option<Signer>,
}

/// Marks the answer to a request with version 1 of Alibaba's signature.
#[derive(Clone)]
struct OldSignature;

impl HttpTransport for Transport {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        let (mut head, body) = request.into_parts();
        if let Some(signer) = &self.signer {
            signer.sign(&mut head).await?;
        }
        let is_old = alibaba::has_version_1(&head);
        let mut answer = self.http.send(Request::from_parts(head, body.to_bytes())).await;
        if is_old && let Ok(answer) = &mut answer {
            answer.extensions_mut().insert(OldSignature);
        }
        let copy = answer.as_ref().ok().cloned();
        LAST.try_with(|last| last.set(Some(answer))).map_err(|_| Error::new(ErrorKind::Unexpected, "a request left its task"))?;
        let copy = copy.ok_or_else(|| Error::new(ErrorKind::Unexpected, "no answer came"))?;
        Ok(copy.map(|body| HttpBody::new(futures::stream::iter([Ok(Buffer::from(body))]), None)))
    }
}

/// Runs an operation, and returns OpenDAL's result.
pub(crate) async fn outcome_of<T>(target: Target<'_>, operation: impl Future<Output = opendal::Result<T>>) -> Result<T, Failure> {
    run(target, operation).await?.0
}

/// Runs an operation of one request, and returns the service's own answer.
pub(crate) async fn answer_of<T>(
    target: Target<'_>,
    operation: impl Future<Output = opendal::Result<T>>,
) -> Result<Answer, Failure> {
    match run(target, operation).await? {
        (_, Some(answer)) => Ok(answer),
        (outcome, None) => outcome.and(Err(Failure::Final(target.other("OpenDAL sent no request")))),
    }
}

/// Fails if the last request has failed, even if OpenDAL ignores the failure, as it does when it deletes from a missing bucket.
async fn run<T>(
    target: Target<'_>,
    operation: impl Future<Output = opendal::Result<T>>,
) -> Result<(Result<T, Failure>, Option<Answer>), Failure> {
    let (outcome, last) = LAST.scope(Cell::new(None), async { (operation.await, LAST.with(Cell::take)) }).await;
    let last = last.transpose().map_err(|error| target.broken(&*error))?;
    match last {
        Some(answer) if !answer.status().is_success() => {
            // A temporary mismatch is a race that the service has not decided.
            let is_unmet = outcome.is_err_and(|error| error.kind() == ErrorKind::ConditionNotMatch && !error.is_temporary());
            Err(refusal(target, &answer, is_unmet))
        }
        _ => Ok((outcome.map_err(|error| Failure::Final(target.other(format!("{}: {}", error.kind(), error.message())))), last)),
    }
}

/// All linked services use the codes of S3, in XML or in JSON.
fn refusal(target: Target<'_>, answer: &Answer, is_unmet: bool) -> Failure {
    let json: serde_json::Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    let text = |name: &str| json[name].as_str().map_or_else(|| xml_text(answer.body(), name), str::to_owned);
    let (status, code) = (answer.status().as_u16(), text("Code"));
    // Alibaba and Tencent answer a conditional creation with this code.
    if is_unmet || code == "FileAlreadyExists" {
        return Failure::Unmet(target.other(format!("{status} {code}")));
    }
    let region = answer.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
    let mut message = text("Message");
    if matches!(status, 400 | 403) && answer.extensions().get::<OldSignature>().is_some() {
        message = format!("{message}; {}", alibaba::USE_VERSION_4);
    }
    target.s3_answer(status, &code, &message, region)
}
