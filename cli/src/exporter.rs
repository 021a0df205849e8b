//! `/metrics` of one process, in Prometheus' text format: of a node at its `metrics` address in the topology, of a mount, a
//! worker or the console at `--metrics`. It is plain HTTP without a login, on any address that the operator names.

use crate::error::CliError;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Upper bounds, in seconds, of the buckets of every duration.
const BOUNDS: [f64; 12] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0];

/// The bounds for the time until a block is copied, which may be hours.
const COPIED_BOUNDS: [f64; 12] = [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 14_400.0];

/// The bounds for fetching the console's metrics.
const RELAY_WITHIN: Duration = Duration::from_secs(30);
const RELAY_BYTES_MAX: u64 = 64 << 20;
/// How long, and how often, a mount tries to get its port from the process that it takes over from.
const FREED_WITHIN: Duration = Duration::from_secs(300);
const BIND_EVERY: Duration = Duration::from_millis(100);
const FREE_ADDRESS: &str = "name a free address of this machine with --metrics";

/// The option of mounts, workers and the console.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct MetricsArgs {
    /// Serve Prometheus' `/metrics` of this process, without a login: such as 127.0.0.1:7600, or 0.0.0.0:7600 for other hosts too
    #[arg(long = "metrics", value_name = "ADDR", value_parser = address)]
    pub listen: Option<SocketAddr>,
}

fn address(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() > 0 => Ok(address),
        _ => Err("write an address of this machine and a port, such as 127.0.0.1:7600 or 0.0.0.0:7600".to_owned()),
    }
}

impl MetricsArgs {
    /// Serves the metrics, if an address was given.
    pub async fn serve(&self) -> Result<(), CliError> {
        match self.listen {
            Some(listen) => serve(listen, FREE_ADDRESS).await,
            None => Ok(()),
        }
    }

    /// As [`MetricsArgs::serve`], for a mount that takes over from a process with these options. If that process has the port, this one
    /// listens as soon as the other has exited.
    pub async fn serve_after(&self, options: &[String]) -> Result<(), CliError> {
        let mut taken = options.iter().filter_map(|option| address(option.strip_prefix("metrics=")?).ok());
        let Some(listen) = self.listen.filter(|listen| taken.any(|taken| taken.port() == listen.port())) else {
            return self.serve().await;
        };
        let (router, began) = (install(FREE_ADDRESS)?, Instant::now());
        tokio::spawn(async move {
            while let Err(error) = spawn(listen, router.clone(), FREE_ADDRESS).await {
                if began.elapsed() > FREED_WITHIN {
                    return tracing::error!("{}", error.what);
                }
                tokio::time::sleep(BIND_EVERY).await;
            }
        });
        Ok(())
    }

    /// Serves the metrics of the console at `console`, and nothing else of it, if an address was given.
    pub async fn relay(&self, console: SocketAddr) -> Result<(), CliError> {
        let Some(listen) = self.listen else { return Ok(()) };
        let relay = move || async move {
            let fetched = tokio::time::timeout(RELAY_WITHIN, fetch(console)).await.unwrap_or_else(|late| Err(late.into()));
            fetched.map_err(|error| (StatusCode::BAD_GATEWAY, format!("the console gives no metrics: {error}\n")))
        };
        spawn(listen, Router::new().route("/metrics", get(relay)), FREE_ADDRESS).await
    }

    /// Appends the address to a session's options, where operators see it.
    pub fn append_to(&self, options: &str) -> String {
        let own = self.listen.map(|listen| format!("metrics={listen}"));
        [Some(options.to_owned()), own].into_iter().flatten().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(",")
    }
}

/// Installs the recorder and serves it until the process ends. `mend` says what to do if the address cannot be used.
pub async fn serve(listen: SocketAddr, mend: &str) -> Result<(), CliError> {
    spawn(listen, install(mend)?, mend).await
}

/// Installs the recorder, and returns the route that shows it.
fn install(mend: &str) -> Result<Router, CliError> {
    let failed = |what: String| CliError::failed(what, mend);
    let copied = "farshore_replication_close_to_copied_seconds".to_owned();
    let recorder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &BOUNDS)
        .and_then(|builder| builder.set_buckets_for_metric(Matcher::Full(copied), &COPIED_BOUNDS))
        .and_then(|builder| builder.install_recorder())
        .map_err(|error| failed(format!("metrics cannot be recorded: {error}")))?;
    describe();
    metrics::gauge!("farshore_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    Ok(Router::new()
        .route("/metrics", get(move || std::future::ready(farshore_primary::telemetry::page_of_volumes(recorder.render())))))
}

async fn spawn(listen: SocketAddr, router: Router, mend: &str) -> Result<(), CliError> {
    let failed = |error| CliError::failed(format!("cannot listen on {listen} for metrics: {error}"), mend);
    let listener = TcpListener::bind(listen).await.map_err(failed)?;
    tokio::spawn(async move {
        if let Err(error) = axum::serve(farshore_console::bounded::BoundedListener::new(listener), router).await {
            tracing::error!(%error, "/metrics of this process ended");
        }
    });
    Ok(())
}

/// Asks in HTTP/1.0, so that the answer is not chunked and ends with the connection.
async fn fetch(console: SocketAddr) -> io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect(console).await?, String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await?;
    stream.take(RELAY_BYTES_MAX).read_to_string(&mut answer).await?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(format!("it answers {:?}", answer.lines().next().unwrap_or_default()))),
    }
}

/// Registers the help text of each series. Only series that the process records are shown.
fn describe() {
    metrics::describe_gauge!("farshore_build_info", "Version of this process.");
    farshore_primary::telemetry::describe_metrics();
    farshore_client::describe_metrics();
    farshore_server::describe_metrics();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_relay_gives_the_metrics_of_the_console_and_no_page() {
        let console = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (behind, pages) = (console.local_addr().unwrap(), Router::new().fallback(async || "farshore_up 1\n"));
        tokio::spawn(async move { axum::serve(console, pages).await });
        let listen = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        MetricsArgs { listen: Some(listen) }.relay(behind).await.unwrap();
        assert_eq!(fetch(listen).await.unwrap(), "farshore_up 1\n");
        let (mut stream, mut answer) = (TcpStream::connect(listen).await.unwrap(), String::new());
        stream.write_all(b"GET /api/v1/status HTTP/1.0\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.0 404"), "{answer}");
    }

    #[test]
    fn metrics_are_served_on_any_address_and_operators_see_where() {
        assert!(address("0.0.0.0:7600").is_ok() && address("127.0.0.1:0").is_err() && address("7600").is_err());
        let args = MetricsArgs { listen: Some(address("127.0.0.1:7600").unwrap()) };
        assert_eq!(args.append_to("flip"), "flip,metrics=127.0.0.1:7600");
        assert_eq!(
            (args.append_to("").as_str(), MetricsArgs::default().append_to("flip").as_str()),
            ("metrics=127.0.0.1:7600", "flip")
        );
    }
}
