//! An HTTP client for SDKs that hand over whole requests and take whole answers. It paces both, and the watch sees its connections.

use super::connector::{BoxError, Pool, trusting};
use super::paced::{Download, Paced};
use crate::{BucketUrl, Connections};
use bytes::Bytes;
use hyper::body::Body;
use hyper::{Request, Response};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

/// The client. Its clones share their connections.
#[derive(Clone, Debug)]
pub struct Http(Arc<Pool<Paced>>);

impl Http {
    /// The client for a bucket's service.
    pub fn to(url: &BucketUrl, connections: Connections) -> Result<Http, String> {
        Ok(Http(Arc::new(Pool::to(url, connections).map_err(|error| format!("TLS: {error}"))?)))
    }

    /// The client by which an SDK asks its cloud for tokens. It trusts what the machine trusts, and uses the proxy that environment
    /// variables name.
    pub fn for_keys() -> Result<Http, String> {
        let tls = trusting(None).map_err(|error| format!("TLS: {error}"))?;
        Ok(Http(Arc::new(Pool::for_keys(Connections::default(), tls))))
    }

    /// A client without a proxy, which accepts only certificates of the authorities in a PEM file.
    pub fn trusting(ca: &std::path::Path) -> Result<Http, String> {
        let tls = trusting(Some(ca)).map_err(|error| format!("TLS: {error}"))?;
        Ok(Http(Arc::new(Pool::new(Connections::default(), tls, None))))
    }

    /// Sends a request and reads its answer. No error names the request's URL, which may hold a signature.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, BoxError> {
        let (head, mut body) = self.0.request(request.map(Paced::new)).await?.into_parts();
        let mut download = Download::begin(body.size_hint().lower());
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let frame = frame?;
            if let Some(buf) = frame.data_ref() {
                download.add(buf).await;
            }
        }
        Ok(Response::from_parts(head, download.end()))
    }
}

/// The first line of an element's text in an error's XML; empty if there is no such element.
pub fn xml_text(body: &[u8], element: &str) -> String {
    let body = String::from_utf8_lossy(body);
    let text = body.split_once(&format!("<{element}>")).and_then(|(_, rest)| rest.split(['<', '\n']).next());
    text.unwrap_or_default().to_owned()
}
