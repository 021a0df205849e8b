//! The pairs of keys that a server accepts.
//!
//! Each token file in a directory gives one pair, and gets a client of its own when it is first used. So the cluster enforces the token's
//! rights, its audit log names the token, and a revocation takes effect as it does for a mount.

use crate::{Actor, Peer};
use farshore_client::Volume;
use farshore_macros::boxed;
use farshore_types::Locked;
use farshore_wire::token::{GatewayUser, TokenFile};
use futures::future::{BoxFuture, join_all};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The directory is read again when a request comes so long after the last reading.
const READ_EVERY: Duration = Duration::from_secs(1);

/// Why a token has no client.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AccountError {
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unavailable(String),
}

/// Connects a client with the token in a file.
pub type Connect = Arc<dyn Fn(PathBuf) -> BoxFuture<'static, Result<Arc<Volume>, AccountError>> + Send + Sync>;

/// A pair of keys, and the user as whom it acts.
#[derive(Default, PartialEq)]
pub struct Login {
    pub access: String,
    pub secret: String,
    pub user: Option<GatewayUser>,
}

pub struct Account {
    login: Login,
    token: PathBuf,
    volume: OnceCell<Arc<Volume>>,
}

impl Account {
    /// Not to be printed.
    pub fn secret(&self) -> &str {
        &self.login.secret
    }

    /// The time that this takes does not depend on how much of `secret` is right.
    pub fn has_secret(&self, secret: &[u8]) -> bool {
        blake3::hash(secret) == blake3::hash(self.login.secret.as_bytes())
    }

    async fn shutdown(&self) {
        if let Some(volume) = self.volume.get()
            && let Err(error) = volume.shutdown().await
        {
            tracing::debug!("only uploads that were never acknowledged are left: {error}");
        }
    }
}

#[derive(Default)]
struct Known {
    read: Option<Instant>,
    of_tokens: HashMap<String, Arc<Account>>,
}

pub struct Accounts {
    own_volume: Arc<Volume>,
    own: Option<Arc<Account>>,
    tokens: Option<(PathBuf, Connect)>,
    known: Mutex<Known>,
    umask: u16,
}

/// The keys of each token file in a directory. Other files are passed over.
fn read_directory(directory: &Path) -> std::io::Result<Vec<(Login, PathBuf)>> {
    let files = std::fs::read_dir(directory)?.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
    let login = |file: TokenFile| file.access_keys().map(|(access, secret)| Login { access, secret, user: file.gateway_user });
    Ok(files.filter_map(|path| Some((login(TokenFile::read(&path).ok()?)?, path))).collect())
}

impl Accounts {
    /// `own` is a pair of keys that has the rights of the server's own client. `umask` applies to what any account makes.
    pub fn new(own_volume: Arc<Volume>, own: Option<Login>, tokens: Option<(PathBuf, Connect)>, umask: u16) -> Arc<Accounts> {
        let own = own.map(|login| Arc::new(Account { login, token: PathBuf::new(), volume: own_volume.clone().into() }));
        Arc::new(Accounts { own_volume, own, tokens, known: Mutex::default(), umask })
    }

    /// The server's own client.
    pub fn own_volume(&self) -> &Arc<Volume> {
        &self.own_volume
    }

    pub fn find(&self, access_key: &str) -> Option<Arc<Account>> {
        if let Some(own) = self.own.as_ref().filter(|own| own.login.access == access_key) {
            return Some(own.clone());
        }
        let ((directory, _), mut known) = (self.tokens.as_ref()?, self.known.locked());
        if known.read.is_none_or(|read| read.elapsed() >= READ_EVERY) {
            known.read = Some(Instant::now());
            match read_directory(directory) {
                Ok(found) => known.follow(found),
                Err(error) => {
                    tracing::warn!("the tokens stay as they were, because {} cannot be read: {error}", directory.display())
                }
            }
        }
        known.of_tokens.get(access_key).cloned()
    }

    /// The client of an account whose secret a request has proven. The keys of a token hold only in that token's networks.
    #[boxed]
    pub async fn volume(&self, account: &Account, peer: Option<Peer>) -> Result<Arc<Volume>, AccountError> {
        let connect = || self.tokens.as_ref().expect("only the account of a token lacks its client").1(account.token.clone());
        let volume = account.volume.get_or_try_init(connect).await?;
        let Peer(address) = peer.expect("the listener gives each request its peer");
        // The networks of the server's own token say where the server may run.
        if !Arc::ptr_eq(volume, &self.own_volume) && !volume.session().allows_address(address) {
            let why =
                format!("these keys may not be used from {}, which is outside their token's --from", address.to_canonical());
            return Err(AccountError::Refused(why));
        }
        Ok(volume.clone())
    }

    pub fn actor(&self, account: &Account) -> Actor {
        Actor::of(account.login.user.as_ref()).with_umask(self.umask)
    }

    /// The clients that are connected.
    pub fn volumes(&self) -> Vec<Arc<Volume>> {
        let known = self.known.locked();
        known.of_tokens.values().filter_map(|account| account.volume.get()).chain([&self.own_volume]).cloned().collect()
    }

    /// Ends the sessions of all clients.
    #[boxed]
    pub async fn shutdown(&self) {
        let accounts: Vec<Arc<Account>> = self.known.locked().of_tokens.values().cloned().collect();
        let own = Account { login: Login::default(), token: PathBuf::new(), volume: self.own_volume.clone().into() };
        join_all(accounts.iter().map(|account| &**account).chain([&own]).map(Account::shutdown)).await;
    }
}

impl Known {
    fn follow(&mut self, found: Vec<(Login, PathBuf)>) {
        let mut before = std::mem::take(&mut self.of_tokens);
        for (login, token) in found {
            if let Entry::Vacant(place) = self.of_tokens.entry(login.access.clone()) {
                let is_same = before.get(&login.access).is_some_and(|known| known.login == login && known.token == token);
                let kept = is_same.then(|| before.remove(&login.access)).flatten();
                place.insert(kept.unwrap_or_else(|| Arc::new(Account { login, token, volume: OnceCell::new() })));
            }
        }
        for gone in before.into_values() {
            tokio::spawn(async move { gone.shutdown().await });
        }
    }
}
