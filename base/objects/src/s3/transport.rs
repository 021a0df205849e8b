//! Gives Amazon's SDK the connections that all buckets use.

use crate::remote::connector::{Pool, trusting};
use crate::{BucketUrl, Connections};
use aws_sdk_s3::config::SharedHttpClient;
use aws_sdk_s3::config::http::{HttpRequest, HttpResponse};
use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::result::ConnectorError;
use rustls::ClientConfig;
use std::io;
use std::time::Duration;

pub(super) fn http_client(url: &BucketUrl, connections: Connections) -> io::Result<SharedHttpClient> {
    let connector = SharedHttpConnector::new(Transport { pool: Pool::to(url, connections)?, answer_within: None });
    Ok(http_client_fn(move |_, _| connector.clone()))
}

/// The client by which the SDK's credential chain asks Amazon's services, and the machine itself, for keys. It keeps the SDK's time
/// limits, because the chain also looks for a machine's role where there is none, and nobody answers.
pub(super) fn chain_client() -> io::Result<SharedHttpClient> {
    let tls = trusting(None)?;
    Ok(http_client_fn(move |limits, _| limited(limits, tls.clone())))
}

fn limited(limits: &HttpConnectorSettings, tls: ClientConfig) -> SharedHttpConnector {
    let usual = Connections::default();
    let connections = Connections { connect: limits.connect_timeout().unwrap_or(usual.connect), ..usual };
    SharedHttpConnector::new(Transport { pool: Pool::for_keys(connections, tls), answer_within: limits.read_timeout() })
}

/// Sends the SDK's requests.
#[derive(Debug)]
struct Transport {
    pool: Pool<SdkBody>,
    /// How long the service may take until its answer begins; `None`: no limit.
    answer_within: Option<Duration>,
}

impl HttpConnector for Transport {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let request = match request.try_into_http1x() {
            Ok(request) => request,
            Err(error) => return HttpConnectorFuture::ready(Err(ConnectorError::user(error.into()))),
        };
        let (answer, limit) = (self.pool.request(request), self.answer_within);
        HttpConnectorFuture::new(async move {
            let answer = match limit {
                Some(limit) => tokio::time::timeout(limit, answer).await.map_err(|late| ConnectorError::timeout(late.into()))?,
                None => answer.await,
            };
            let answer = answer.map_err(|error| ConnectorError::io(error.into()))?;
            HttpResponse::try_from(answer.map(SdkBody::from_body_1_x)).map_err(|error| ConnectorError::other(error.into(), None))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn who_looks_for_keys_does_not_wait_for_a_machine_that_is_silent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let limits = HttpConnectorSettings::builder().read_timeout(Duration::from_millis(10)).build();
        let connector = limited(&limits, trusting(None).unwrap());
        let request = HttpRequest::get(format!("http://{}/latest/meta-data", listener.local_addr().unwrap())).unwrap();
        let error = connector.call(request).await.unwrap_err();
        assert!(error.is_timeout(), "{error:?}");
    }
}
