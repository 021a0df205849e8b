//! `farshore bucket REGION`: the server of a region's embedded bucket.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::shutdown;
use farshore_bucket::BucketConfig;
use farshore_control::internal::deployment::secrets;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The region whose bucket is served
    pub region: String,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

pub async fn run(args: Args) -> Done {
    let world = args.world.location().running()?;
    let world = world.with_embedded_bucket(&args.region)?.unwrap_or(world);
    let region = world.region(&args.region)?;
    let Some(embedded) = &region.bucket.embedded else {
        let what = format!("the bucket of {} is not embedded: {}", region.name, region.bucket.declared);
        return Err(CliError::usage(what, "only embedded buckets have a server of farshore; this one has its own"));
    };
    let config = BucketConfig {
        directory: world.dir.bucket(&region.name),
        listen: embedded.listen,
        bucket_name: embedded.name.clone(),
        credentials: secrets::of_region(&world.dir, &world.topology, region)?,
    };
    let served = farshore_bucket::serve(config, shutdown::requested()).await;
    served.map_err(|error| CliError::failed(error.to_string(), ""))?;
    Ok(EXIT_DONE)
}
