//! `farshore gateway VOLUME ADDRESS`: the volume as a bucket of S3.

use super::server::{Protocol, ServerArgs};
use crate::error::{CliError, Done};
use farshore_client::Volume;
use farshore_gateway::{Domain, GatewayOptions, Origin};
use std::time::Duration;

const S3: Protocol = Protocol {
    verb: "gateway",
    variables: ["FARSHORE_GATEWAY_ACCESS_KEY", "FARSHORE_GATEWAY_SECRET_KEY"],
    variables_of_juicefs: ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"],
};

pub const HELP: &str = "\
An object is a file, and any number of gateways can serve one volume, also in a mirror's region. There is no default key: \
$FARSHORE_GATEWAY_ACCESS_KEY and $FARSHORE_GATEWAY_SECRET_KEY give one pair with the gateway's own rights, and --tokens gives more. \
See docs/access/GATEWAY.md.";

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub server: ServerArgs,
    /// The volume's top directories are the buckets [default: the volume is one bucket of its name]
    #[arg(long)]
    pub multi_buckets: bool,
    /// Remove a multipart upload that has got no part for so long [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = crate::moment::positive_wait)]
    pub upload_expiry: Option<Duration>,
    /// Let a browser use the gateway from the pages of this origin, such as https://app.example.com; may be repeated [default: none]
    #[arg(long, value_name = "ORIGIN")]
    pub cors_origin: Vec<Origin>,
    /// Also take the bucket from the host's name, as in BUCKET.DOMAIN; may be repeated [default: only from the path]
    #[arg(long)]
    pub domain: Vec<Domain>,
}

pub async fn run(Args { server, multi_buckets, upload_expiry, cors_origin, domain }: Args) -> Done {
    let mut options = GatewayOptions::default();
    (options.multi_buckets, options.upload_expiry) = (multi_buckets, upload_expiry.unwrap_or(options.upload_expiry));
    (options.origins, options.domains) = (cors_origin, domain);
    let check = |volume: &Volume| match multi_buckets || farshore_gateway::is_bucket_name(&volume.record().name) {
        true => Ok(()),
        false => Err(CliError::usage("S3 allows no bucket with this volume's name", "use --multi-buckets")),
    };
    server.run(S3, check, |listener, accounts, ended| farshore_gateway::serve(listener, accounts, options, ended)).await
}
