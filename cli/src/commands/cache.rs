//! `farshore cache VOLUME`: a member of a cache group that has no mount. Also the options that mounts have for such a group.

use crate::cache::CacheArgs;
use crate::commands::paths::Where;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::exporter::MetricsArgs;
use crate::output::try_print;
use crate::shutdown;
use farshore_client::CacheGroupOptions;
use farshore_client::internal::{ClientConfig, DEFAULT_CALL_TIMEOUT};
use farshore_control::internal::connect::{self, ClientOptions};
use farshore_wire::cache_group::{WEIGHT_MAX, check_group_name};
use std::net::SocketAddr;
use std::time::Duration;

pub const HELP: &str = "\
It fetches its share of the blocks when others read them, and needs no key of an encrypted volume. Mounts use the group with \
--cache-group NAME --no-sharing. `farshore status` lists the members.";

#[derive(Clone, Debug, Default, clap::Args)]
pub struct GroupArgs {
    /// Join the disk caches of this region's clients that name the same group into one
    #[arg(long, value_name = "NAME", value_parser = group_name)]
    pub cache_group: Option<String>,
    /// Serve the group at this address [default: a free port of the address from which the region's nodes are reached]
    #[arg(long, value_name = "IP:PORT", requires = "cache_group")]
    pub group_listen: Option<SocketAddr>,
    /// This member's share of the group's blocks is proportional to this [default: 100]
    #[arg(long, value_name = "WEIGHT", requires = "cache_group", value_parser = clap::value_parser!(u32).range(1..=i64::from(WEIGHT_MAX)))]
    pub group_weight: Option<u32>,
    /// How long this member keeps its share after it has stopped [default: 60s]
    #[arg(long, value_name = "DURATION", requires = "cache_group", value_parser = crate::moment::positive_wait)]
    pub group_grace: Option<Duration>,
}

fn group_name(text: &str) -> Result<String, String> {
    check_group_name(text).map(|()| text.to_owned())
}

impl GroupArgs {
    pub fn options(&self, is_sharing: bool) -> Option<CacheGroupOptions> {
        let mut options = CacheGroupOptions::new(self.cache_group.as_ref()?);
        (options.is_sharing, options.listen) = (is_sharing, self.group_listen);
        options.weight = self.group_weight.unwrap_or(options.weight);
        options.grace = self.group_grace.unwrap_or(options.grace);
        Some(options)
    }
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("cache_group", |group| group.required(true)))]
pub struct Args {
    /// The volume's name, or farshore://HOST:PORT,HOST:PORT/VOLUME with --token
    pub volume: String,
    #[command(flatten)]
    pub group: GroupArgs,
    #[command(flatten)]
    pub cache: CacheArgs,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub at: Where,
}

async fn config(args: &Args) -> Result<ClientConfig, CliError> {
    let (world, name) = args.at.world.location().of_client(&args.volume, DEFAULT_CALL_TIMEOUT).await?;
    // A member serves only blocks, which never change, so it need not depend on the primary.
    let weakest = connect::weakest_consistency(&world, args.at.region.as_deref());
    let options = ClientOptions { consistency: args.at.consistency.map_or(weakest, Into::into), ..args.at.client(true) };
    let mut config = connect::without_key(connect::config(&world, world.volume(Some(&name))?, &options).await?);
    args.cache.apply(&world, &mut config)?;
    (config.cache_group, config.background_jobs) = (args.group.options(true), false);
    config.options =
        args.metrics.append_to(&format!("cache,cache-group={}", args.group.cache_group.as_deref().unwrap_or_default()));
    Ok(config)
}

pub async fn run(args: Args) -> Done {
    let mut ended = std::pin::pin!(shutdown::requested());
    let join = async {
        let config = config(&args).await?;
        args.metrics.serve().await?;
        Ok::<_, CliError>(connect::connect(&crate::terminal::context(false), config).await?)
    };
    let volume = tokio::select! {
        volume = join => volume?,
        () = &mut ended => return Ok(EXIT_DONE),
    };
    try_print(&format!("{} is cached here for the clients in {}\n", volume.record().name, volume.config().region));
    ended.await;
    volume.shutdown().await.map_err(|error| CliError::failed(error.to_string(), ""))?;
    Ok(EXIT_DONE)
}
