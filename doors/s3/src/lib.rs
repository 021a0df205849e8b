//! Offers a volume by the protocol of Amazon S3 (decision 0131). An object is a file, and its key is that file's path.
//!
//! `s3s` parses requests and verifies their signatures, and `guard` refuses what it lets through. `form` and `signature_v2` verify their
//! own kinds of requests. `service` hands each operation to the module that carries it out.
//! The gateway keeps no state of its own, so any number of them serve one volume.

mod buckets;
mod checksum;
mod conditions;
mod content;
mod copy;
mod cors;
mod deletion;
mod description;
mod error;
mod form;
mod form_policy;
mod guard;
mod hosts;
mod joining;
mod listing;
mod multipart;
mod objects;
mod parts;
mod place;
mod reading;
mod service;
mod signature_v2;
mod uploads;
mod walk;
mod zones;

pub use cors::Origin;
pub use hosts::Domain;

use farshore_server::{Accounts, Listener, RequestBody};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpResponse, S3Result, s3_error};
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
    /// The origins of the pages that a browser lets use the gateway.
    pub origins: Vec<Origin>,
    /// A request to the host `BUCKET.DOMAIN` has no bucket in its path.
    pub domains: Vec<Domain>,
}

impl Default for GatewayOptions {
    fn default() -> GatewayOptions {
        GatewayOptions {
            multi_buckets: false,
            upload_expiry: Duration::from_secs(7 * 86_400),
            origins: Vec::new(),
            domains: Vec::new(),
        }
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
    let hosts = hosts::Hosts(options.domains.clone());
    builder.set_host(hosts.clone());
    let (expiry, keys) = (options.upload_expiry, guard::Keys(accounts.clone()));
    let gateway = Arc::new(Gateway { service: builder.build(), keys, hosts, options });
    tokio::select! {
        () = listener.serve("s3", move |request| gateway.clone().answer(request), shutdown) => {}
        never = uploads::expire(&accounts, expiry) => match never {},
    }
}

struct Gateway {
    service: S3Service,
    keys: guard::Keys,
    hosts: hosts::Hosts,
    options: GatewayOptions,
}

impl Gateway {
    async fn answer(self: Arc<Self>, request: http::Request<RequestBody>) -> HttpResponse {
        let visit = cors::Visit::of(&self.options.origins, request.headers());
        let answered = if request.method() == http::Method::OPTIONS {
            visit.preflight(request.headers())
        } else {
            self.carry_out(request).await
        };
        let mut response = answered.unwrap_or_else(error::response);
        error::identify(&mut response);
        visit.share(&mut response);
        response
    }

    async fn carry_out(&self, mut request: http::Request<RequestBody>) -> S3Result<HttpResponse> {
        guard::check_head(&request)?;
        let unconsumed = request.body_mut().bound_unconsumed();
        request.extensions_mut().insert(unconsumed);
        if form::is_form(&request) {
            return form::upload(self, request).await;
        }
        signature_v2::verify(&self.keys, self.hosts.bucket_of(request.headers()), &mut request)?;
        guard::adopt_query(&mut request)?;
        let length = request.headers().get(http::header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse::<usize>().ok());
        let reached = service::Reached::default();
        request.extensions_mut().insert(reached.clone());
        match self.service.call(request.map(s3s::Body::http_body)).await {
            // The library blames itself for each document that it cannot read to its end, and clients would repeat the request.
            Ok(answer) if answer.status() == http::StatusCode::INTERNAL_SERVER_ERROR && !reached.get() => Err(match length {
                Some(length) if length > XML_BYTES_MAX => {
                    s3_error!(MaxMessageLengthExceeded, "the document has more than {XML_BYTES_MAX} bytes")
                }
                _ => s3_error!(InvalidRequest, "the body is cut off, or does not have the hash that was signed"),
            }),
            answered => answered.map(reading::unquote_etag).map_err(|error| s3_error!(InternalError, "{error:?}")),
        }
    }
}
