//! `/metrics` of one process, in Prometheus' text format: of a node at its `metrics` address in the topology, of a mount or a
//! worker at `--metrics`.

use crate::error::CliError;
use axum::Router;
use axum::routing::get;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use std::net::SocketAddr;

/// Upper bounds, in seconds, of the buckets of every duration.
const BOUNDS: [f64; 12] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0];

/// The bounds for the time until a block is copied, which may be hours.
const COPIED_BOUNDS: [f64; 12] = [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 14_400.0];

/// The option of mounts and workers.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct MetricsArgs {
    /// Serve Prometheus' `/metrics` of this process, such as 127.0.0.1:7600; `farshore status` shows the address
    #[arg(long = "metrics", value_name = "ADDR", value_parser = loopback)]
    pub listen: Option<SocketAddr>,
}

/// Parses the listen address. The exporter speaks plain HTTP, so the address must be on loopback.
fn loopback(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() && address.port() > 0 => Ok(address),
        _ => Err("write a loopback address and a port, such as 127.0.0.1:7600".to_owned()),
    }
}

impl MetricsArgs {
    /// Serves the metrics, if an address was given.
    pub async fn serve(&self) -> Result<(), CliError> {
        match self.listen {
            Some(listen) => serve(listen, "name a free address of this machine with --metrics").await,
            None => Ok(()),
        }
    }

    /// Appends the address to a session's options, where operators see it.
    pub fn append_to(&self, options: &str) -> String {
        let own = self.listen.map(|listen| format!("metrics={listen}"));
        [Some(options.to_owned()), own].into_iter().flatten().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(",")
    }
}

/// Installs the recorder and serves it until the process ends. `mend` says what to do if the address cannot be used.
pub async fn serve(listen: SocketAddr, mend: &str) -> Result<(), CliError> {
    let failed = |what: String| CliError::failed(what, mend);
    let copied = "farshore_replication_close_to_copied_seconds".to_owned();
    let recorder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &BOUNDS)
        .and_then(|builder| builder.set_buckets_for_metric(Matcher::Full(copied), &COPIED_BOUNDS))
        .and_then(|builder| builder.install_recorder())
        .map_err(|error| failed(format!("metrics cannot be recorded: {error}")))?;
    let listener = tokio::net::TcpListener::bind(listen)
        .await
        .map_err(|error| failed(format!("cannot listen on {listen} for metrics: {error}")))?;
    describe();
    metrics::gauge!("farshore_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    let router = Router::new().route("/metrics", get(move || std::future::ready(recorder.render())));
    tokio::spawn(async move {
        if let Err(error) = axum::serve(farshore_console::bounded::BoundedListener::new(listener), router).await {
            tracing::error!(%error, "/metrics of this process ended");
        }
    });
    Ok(())
}

/// Registers the help text of each series. Only series that the process records are shown.
fn describe() {
    metrics::describe_gauge!("farshore_build_info", "Version of this process.");
    farshore_primary::telemetry::describe_metrics();
    farshore_client::describe_metrics();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_served_on_loopback_only_and_operators_see_where() {
        assert!(loopback("10.0.0.1:7600").is_err() && loopback("127.0.0.1:0").is_err() && loopback("7600").is_err());
        let args = MetricsArgs { listen: Some(loopback("127.0.0.1:7600").unwrap()) };
        assert_eq!(args.append_to("flip"), "flip,metrics=127.0.0.1:7600");
        assert_eq!(
            (args.append_to("").as_str(), MetricsArgs::default().append_to("flip").as_str()),
            ("metrics=127.0.0.1:7600", "flip")
        );
    }
}
