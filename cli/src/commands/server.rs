//! What `farshore gateway` and `farshore webdav` have in common: their options, their clients, and their life.

use crate::cache::{CacheArgs, MetadataCacheArgs};
use crate::commands::cache::GroupArgs;
use crate::commands::paths::Where;
use crate::deployment_args::KeyArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::exporter::MetricsArgs;
use crate::output::try_print;
use crate::shutdown;
use farshore_client::Volume;
use farshore_client::internal::DEFAULT_CALL_TIMEOUT;
use farshore_control::internal::connect;
use farshore_control::{Error, ErrorKind, Location};
use farshore_server::{AccountError, Accounts, Connect, ListenError, Listener, Login, TlsFiles};
use farshore_types::Access;
use farshore_wire::token::GatewayUser;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;

/// Least length of a secret in the environment.
const SECRET_BYTES_MIN: usize = 8;

#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    /// The volume's name, or farshore://HOST:PORT,HOST:PORT/VOLUME with --token
    pub volume: String,
    /// Where to listen, such as 127.0.0.1:9000 or localhost:9000; any address that other machines reach needs TLS
    #[arg(value_parser = address)]
    pub address: SocketAddr,
    /// Accept the keys of each token file in this directory, with that token's rights; `farshore token keys` prints them
    #[arg(long, value_name = "DIR")]
    pub tokens: Option<PathBuf>,
    /// The server's certificate with its chain, in PEM; a renewed one is taken within 10 s
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_certificate: Option<PathBuf>,
    /// Its private key, in PEM
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    pub tls_key: Option<PathBuf>,
    /// Refuse all changes
    #[arg(long)]
    pub read_only: bool,
    /// Neither copy blocks between regions nor merge small writes in the background
    #[arg(long)]
    pub no_bgjob: bool,
    /// Read through this cache group, without being a member of it
    #[arg(long, value_name = "NAME")]
    pub cache_group: Option<String>,
    #[command(flatten)]
    pub cache: CacheArgs,
    #[command(flatten)]
    pub metadata: MetadataCacheArgs,
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub at: Where,
}

/// Of a name's addresses, one of IPv4 is taken if it has one.
fn address(text: &str) -> Result<SocketAddr, String> {
    let found = text.to_socket_addrs().map_err(|error| format!("{error}; write HOST:PORT"))?;
    found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| "the name has no address".to_owned())
}

/// A kind of server.
pub struct Protocol {
    pub verb: &'static str,
    /// The variables with a name and a secret that have the rights of the server itself.
    pub variables: [&'static str; 2],
    /// What JuiceFS calls them. Another server of this machine may use these, so they count only if nobody could log in otherwise.
    pub variables_of_juicefs: [&'static str; 2],
}

impl ServerArgs {
    /// Connects the server's own client, or that of a token. Also returns the user in its token's file.
    async fn connect(&self, verb: &str, token: Option<PathBuf>) -> Result<(Arc<Volume>, Option<GatewayUser>), Error> {
        let (is_own, location) = (token.is_none(), self.at.world.location_for(true));
        let location = Location { token: token.or(location.token.clone()), ..location };
        let (world, name) = location.of_client(&self.volume, DEFAULT_CALL_TIMEOUT).await?;
        let (file, world) = (world.token_file()?.unwrap_or_default(), world.with_encryption_key(self.key.file()));
        let read_only = self.read_only || file.access == Some(Access::ReadOnly);
        let mut config = connect::config(&world, world.volume(Some(&name))?, &self.at.client(read_only)).await?;
        self.cache.apply(&world, &mut config).map_err(|error| Error::invalid(error.what, error.mend))?;
        config.cache_group = GroupArgs { cache_group: self.cache_group.clone(), ..GroupArgs::default() }.options(false);
        config.background_jobs = is_own && !self.no_bgjob && file.background_jobs != Some(false);
        (config.mount, config.options) = (self.address.to_string(), self.metrics.append_to(verb));
        let volume = connect::connect(&world.context, config).await?;
        self.metadata.apply(&volume);
        Ok((volume, file.gateway_user))
    }

    fn own_keys(&self, [name, secret]: [&str; 2]) -> Result<Option<(String, String)>, CliError> {
        let fix = format!("set ${name} and ${secret}, or name a directory of token files with --tokens");
        match [name, secret].map(|variable| std::env::var(variable).ok().filter(|text| !text.is_empty())) {
            [Some(_), Some(text)] if text.len() < SECRET_BYTES_MIN => {
                Err(CliError::usage(format!("${secret} is too short"), format!("use at least {SECRET_BYTES_MIN} characters")))
            }
            [Some(name), Some(secret)] => Ok(Some((name, secret))),
            [None, None] if self.tokens.is_some() => Ok(None),
            [None, None] => Err(CliError::usage("nobody could log in, because there is no default key", fix)),
            _ => Err(CliError::usage("only one of the two variables is set", fix)),
        }
    }

    async fn listen(&self) -> Result<Listener, CliError> {
        let tls = self.tls_certificate.clone().zip(self.tls_key.clone()).map(|(certificate, key)| TlsFiles { certificate, key });
        Listener::bind(self.address, tls).await.map_err(|error| match error {
            ListenError::NeedsTls(_) => {
                CliError::usage(error.to_string(), "give --tls-certificate and --tls-key, or listen on 127.0.0.1")
            }
            ListenError::Tls { .. } => CliError::usage(error.to_string(), "see --tls-certificate and --tls-key"),
            ListenError::Bind { .. } => CliError::failed(error.to_string(), "name a free address of this machine"),
        })
    }

    /// Starts everything, and lets `serve` answer requests until a signal comes. `check` may refuse the volume.
    pub async fn run<F: Future<Output = ()>>(
        self,
        Protocol { verb, variables, variables_of_juicefs }: Protocol,
        check: impl FnOnce(&Volume) -> Result<(), CliError>,
        serve: impl FnOnce(Listener, Arc<Accounts>, BoxFuture<'static, ()>) -> F,
    ) -> Done {
        let is_set = |variables: [&str; 2]| variables.iter().any(|variable| std::env::var_os(variable).is_some());
        let is_as_juicefs = self.tokens.is_none() && !is_set(variables) && is_set(variables_of_juicefs);
        let variables = if is_as_juicefs { variables_of_juicefs } else { variables };
        let (own, args, mut ended) = (self.own_keys(variables)?, Arc::new(self), shutdown::requested().boxed());
        args.tokens.iter().try_for_each(|dir| std::fs::read_dir(dir).map(drop).map_err(|error| io_error("read", dir, &error)))?;
        let listener = args.listen().await?;
        args.metrics.serve().await?;
        let (volume, user) = tokio::select! {
            connected = args.connect(verb, None) => connected?,
            () = &mut ended => return Ok(EXIT_DONE),
        };
        let usable = check(&volume);
        let (name, of_tokens) = (volume.record().name.clone(), args.clone());
        let connect: Connect = Arc::new(move |token| {
            let args = of_tokens.clone();
            let failed = |error: Error| match error.kind {
                ErrorKind::Unavailable | ErrorKind::TimedOut => AccountError::Unavailable(error.what),
                _ => AccountError::Refused(error.what),
            };
            async move { args.connect(verb, Some(token)).await.map(|(volume, _)| volume).map_err(failed) }.boxed()
        });
        let own = own.map(|(access, secret)| Login { access, secret, user });
        let accounts =
            Accounts::new(volume, own, args.tokens.clone().map(|directory| (directory, connect)), farshore_treesync::umask());
        if usable.is_ok() {
            try_print(&format!("{name} is served at {}\n", listener.url()));
            serve(listener, accounts.clone(), ended).await;
        }
        accounts.shutdown().await;
        usable.map(|()| EXIT_DONE)
    }
}
