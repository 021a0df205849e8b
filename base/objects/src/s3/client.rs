//! Builds the SDK's client with its address and credentials, over connections of our own.

use super::clock::BucketClock;
use super::headers::Headers;
use super::transport;
use crate::{BucketUrl, Connections, Credentials};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::{ReconnectMode, RetryConfig};
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::config::{
    BehaviorVersion, Builder, Credentials as Keys, Region, RequestChecksumCalculation, ResponseChecksumValidation,
    StalledStreamProtectionConfig,
};
use std::io;

/// `region` is that of the client which this one replaces.
pub(super) async fn build(
    url: &BucketUrl,
    credentials: &Credentials,
    connections: Connections,
    (region, clock): (Option<Region>, &BucketClock),
) -> io::Result<Client> {
    let region_known = url.options().region.is_some() || !credentials.is_chain() || url.endpoint().is_some();
    let found = match region {
        None if !region_known => loader()?.load().await.region().cloned(),
        known => known,
    };
    let region = found.unwrap_or_else(|| Region::new(url.region().to_owned()));
    let builder = match keys(credentials) {
        Some(keys) => Builder::new().credentials_provider(keys),
        None if credentials.is_anonymous() => Builder::new().allow_no_auth(),
        None => {
            // The chain also includes profiles, web identities and the machine's role, which only `aws_config` can read.
            let chain = loader()?.region(region.clone()).load().await;
            match chain.credentials_provider() {
                // For a self-hosted server, take only the keys from the environment, and no other settings.
                Some(keys) if !url.is_cloud() => Builder::new().credentials_provider(keys),
                _ => Builder::from(&chain),
            }
        }
    };
    let mut builder = builder
        .behavior_version(BehaviorVersion::latest())
        .http_client(transport::http_client(url, connections)?)
        .interceptor(Headers(url.options().clone()))
        .interceptor(clock.clone())
        .force_path_style(!url.options().virtual_host.unwrap_or(url.endpoint().is_none()))
        // `remote` retries, and times out silent requests. The SDK's timeouts would also abort slow ones.
        .retry_config(RetryConfig::disabled().with_reconnect_mode(ReconnectMode::ReuseAllConnections))
        .timeout_config(TimeoutConfig::disabled())
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        // Farshore computes the checksums itself. The SDK would compute them a second time.
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired);
    if let Some(endpoint) = url.endpoint() {
        builder = builder.endpoint_url(endpoint);
    }
    Ok(Client::from_conf(builder.region(region).build()))
}

fn loader() -> io::Result<aws_config::ConfigLoader> {
    Ok(aws_config::defaults(BehaviorVersion::latest()).http_client(transport::chain_client()?))
}

/// The same client with other keys, over the same connections.
pub(super) fn rekey(client: &Client, credentials: &Credentials) -> Client {
    let mut builder = client.config().to_builder();
    if let Some(keys) = keys(credentials) {
        builder = builder.credentials_provider(keys);
    }
    Client::from_conf(builder.build())
}

/// `None` for the SDK's own chain.
fn keys(credentials: &Credentials) -> Option<Keys> {
    let token = credentials.session_token().map(str::to_owned);
    Some(Keys::new(credentials.access_key()?, credentials.secret_key()?, token, None, "farshore"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address of a request, which is not sent.
    async fn address(url: &str) -> String {
        let (url, keys) = (BucketUrl::parse(url).unwrap(), Credentials::new("a", "b"));
        let client = rekey(&build(&url, &keys, Connections::default(), (None, &BucketClock::default())).await.unwrap(), &keys);
        let (sender, receiver) = std::sync::mpsc::channel();
        let request = client.head_object().bucket(url.bucket()).key("x").customize().map_request(move |request| {
            sender.send(request.uri().to_owned()).unwrap();
            Err(io::Error::other("the test has seen enough"))
        });
        request.send().await.unwrap_err();
        receiver.recv().unwrap()
    }

    #[tokio::test]
    async fn a_server_gets_the_bucket_in_the_path_unless_it_needs_virtual_hosts() {
        assert_eq!(address("s3+http://localhost:1/shore").await, "http://localhost:1/shore/x");
        assert_eq!(address("s3+http://localhost:1/shore?virtual_host=true").await, "http://shore.localhost:1/x");
    }
}
