//! Sends the SDK's requests over the connections that all buckets use.
//!
//! A request is authorised here, below the SDK's pipeline. So the client of a container never holds a secret that it could log.

use crate::identity::Identity;
use async_trait::async_trait;
use azure_core::error::{Error, ErrorKind};
use azure_core::http::headers::{HeaderName, Headers};
use azure_core::http::{AsyncRawResponse, ClientOptions, HttpClient, Request, RetryOptions, Transport};
use azure_core::time::{Duration, OffsetDateTime, parse_rfc3339, parse_rfc7231, to_rfc7231};
use azure_core::{Result, base64};
use bytes::Bytes;
use farshore_objects::remote::Http;
use farshore_objects::{Transfer, percent};
use md5::{Digest, Md5};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// The OAuth scope of a token request.
const SCOPE: &str = "https://storage.azure.com/.default";

/// The options of a client that sends each request once, through `transport`.
pub(crate) fn options(transport: Arc<dyn HttpClient>) -> ClientOptions {
    ClientOptions { transport: Some(Transport::new(transport)), retry: RetryOptions::none(), ..Default::default() }
}

/// Sends the requests for tokens as they are.
#[derive(Debug)]
pub(crate) struct Unsigned(pub Http);

#[async_trait]
impl HttpClient for Unsigned {
    async fn execute_request(&self, request: &Request) -> Result<AsyncRawResponse> {
        let answer = send(&self.0, request).await?;
        match u16::from(answer.status()) {
            // The SDK loses the status of an answer that is no JSON, and an outage would look like a refusal.
            status @ (408 | 429 | 500..) => {
                Err(Error::with_message(ErrorKind::Io, format!("the issuer of tokens answers {status}")))
            }
            _ => Ok(answer),
        }
    }
}

/// Authorises and sends the requests to a container.
pub(crate) struct Signing {
    pub http: Http,
    identity: Identity,
    /// How far the service's clock was ahead of this machine's in its last answer.
    ahead_seconds: AtomicI64,
}

impl Signing {
    pub fn new(identity: Identity, http: Http) -> Signing {
        Signing { http, identity, ahead_seconds: AtomicI64::new(0) }
    }

    /// The time by the service's clock.
    fn now(&self) -> OffsetDateTime {
        OffsetDateTime::now_utc().saturating_add(Duration::seconds(self.ahead_seconds.load(Ordering::Relaxed)))
    }

    /// Whether the identity is a shared access signature that has expired. Azure has no error code for this case.
    pub fn has_expired(&self) -> bool {
        let Identity::Sas(query) = &self.identity else { return false };
        let Some(end) = query.split('&').find_map(|pair| percent::decode_listed(pair.strip_prefix("se=")?)) else { return false };
        // The expiry time may lack its seconds, or its whole time of day.
        let forms = [end.replace('Z', ":00Z"), format!("{end}T00:00:00Z"), end];
        forms.iter().find_map(|form| parse_rfc3339(form).ok()).is_some_and(|end| end < self.now())
    }

    async fn authorize(&self, request: &mut Request) -> Result<()> {
        request.insert_header("x-ms-date", to_rfc7231(&self.now()));
        let authorization = match &self.identity {
            Identity::Anonymous => return Ok(()),
            Identity::Key(key) => key.authorization(request),
            Identity::Token(token) => format!("Bearer {token}"),
            Identity::Entra(issuer) => {
                let issued = issuer.get_token(&[SCOPE], None).await.map_err(|error| Error::new(ErrorKind::Credential, error))?;
                format!("Bearer {}", issued.token.secret())
            }
            Identity::Sas(sas) => {
                let own = request.url().query().filter(|query| !query.is_empty());
                let query = own.map_or(sas.clone(), |query| format!("{query}&{sas}"));
                request.url_mut().set_query(Some(&query));
                return Ok(());
            }
        };
        request.insert_header("authorization", authorization);
        Ok(())
    }
}

impl fmt::Debug for Signing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Signing")
    }
}

#[async_trait]
impl HttpClient for Signing {
    async fn execute_request(&self, request: &Request) -> Result<AsyncRawResponse> {
        let (mut request, body) = (request.clone(), Bytes::from(request.body()));
        if !body.is_empty() {
            // A signature covers the length, which the SDK leaves out of some requests.
            request.insert_header("content-length", body.len().to_string());
            // The MD5 of a block takes milliseconds, for which other tasks should not wait.
            let digest = Transfer::current().hold(tokio::task::spawn_blocking(move || Md5::digest(&body))).await;
            request.insert_header("content-md5", base64::encode(digest.map_err(|error| Error::new(ErrorKind::Other, error))?));
        }
        self.authorize(&mut request).await?;
        let answer = send(&self.http, &request).await?;
        if let Some(Ok(date)) = answer.headers().get_optional_str(&HeaderName::from_static("date")).map(parse_rfc7231) {
            self.ahead_seconds.store((date - OffsetDateTime::now_utc()).whole_seconds(), Ordering::Relaxed);
        }
        Ok(answer)
    }
}

async fn send(http: &Http, request: &Request) -> Result<AsyncRawResponse> {
    let head = http::Request::builder().method(request.method().as_str()).uri(request.url().as_str());
    let head = request.headers().iter().fold(head, |head, (name, value)| head.header(name.as_str(), value.as_str()));
    let request = head.body(Bytes::from(request.body())).map_err(|error| Error::new(ErrorKind::DataConversion, error))?;
    let (head, body) = http.send(request).await.map_err(|error| Error::new(ErrorKind::Io, error))?.into_parts();
    let mut headers = Headers::new();
    for (name, value) in &head.headers {
        headers.insert(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned());
    }
    Ok(AsyncRawResponse::from_bytes(head.status.as_u16().into(), headers, body))
}
