//! Offers a volume by the protocol of Amazon S3 (decision 0131). An object is a file, and its key is that file's path.
//!
//! `s3s` parses requests and verifies their signatures, and `guard` refuses what it lets through. `service` hands each operation to the
//! module that carries it out. The gateway keeps no state of its own, so any number of them serve one volume.

mod buckets;
mod checksum;
mod conditions;
mod content;
mod copy;
mod description;
mod error;
mod guard;
mod listing;
mod multipart;
mod objects;
mod place;
mod service;
mod uploads;
mod walk;

use farshore_server::{Accounts, Listener, RequestBody};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use std::sync::Arc;
use std::time::Duration;

/// Most bytes of a request's XML. The list of 10,000 parts with their checksums takes half of it.
const XML_BYTES_MAX: usize = 4 << 20;

/// How a gateway shows its volume.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GatewayOptions {
    /// Whether the top directories are buckets. Otherwise the volume is one bucket of its name.
    pub multi_buckets: bool,
    /// A multipart upload that has got no part for so long is removed.
    pub upload_expiry: Duration,
}

impl Default for GatewayOptions {
    fn default() -> GatewayOptions {
        GatewayOptions { multi_buckets: false, upload_expiry: Duration::from_secs(7 * 86_400) }
    }
}

/// Whether S3 allows this name for a bucket.
pub fn is_bucket_name(name: &str) -> bool {
    s3s::path::check_bucket_name(name)
}

/// Answers requests until `shutdown` resolves.
pub async fn serve(listener: Listener, accounts: Arc<Accounts>, options: GatewayOptions, shutdown: impl Future<Output = ()>) {
    let mut config = S3Config::default();
    config.xml_max_body_size = XML_BYTES_MAX;
    let mut builder = S3ServiceBuilder::new(service::Service { multi_buckets: options.multi_buckets });
    builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
    builder.set_auth(guard::Keys(accounts.clone()));
    builder.set_access(guard::Keys(accounts.clone()));
    let service = builder.build();
    tokio::select! {
        () = listener.serve("s3", move |request| answer(service.clone(), request), shutdown) => {}
        never = uploads::expire(&accounts, options.upload_expiry) => match never {},
    }
}

async fn answer(service: S3Service, mut request: http::Request<RequestBody>) -> s3s::HttpResponse {
    if let Err(refusal) = guard::check_head(&request) {
        return error::response(refusal);
    }
    let unconsumed = request.body_mut().bound_unconsumed();
    request.extensions_mut().insert(unconsumed);
    let reached = service::Reached::default();
    request.extensions_mut().insert(reached.clone());
    match service.call(request.map(s3s::Body::http_body)).await {
        // The library blames itself for each document that it cannot read to its end, and clients would repeat the request.
        Ok(answer) if answer.status() == http::StatusCode::INTERNAL_SERVER_ERROR && !reached.get() => {
            error::response(s3s::s3_error!(InvalidRequest, "the body is cut off, or does not have the hash that was signed"))
        }
        answered => answered.unwrap_or_else(|error| error::response(s3s::s3_error!(InternalError, "{error:?}"))),
    }
}
