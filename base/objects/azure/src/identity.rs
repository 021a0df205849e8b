//! Turns credentials into what authorises a request at Azure. Only the credential chain reads environment variables.

use crate::shared_key::SharedKey;
use crate::transport::{self, Unsigned};
use azure_core::cloud::{CloudConfiguration, CustomConfiguration};
use azure_core::credentials::{Secret, TokenCredential};
use azure_core::http::ClientOptions;
use azure_identity::{
    ClientAssertionCredentialOptions, ClientSecretCredential, ClientSecretCredentialOptions, ManagedIdentityCredential,
    ManagedIdentityCredentialOptions, UserAssignedId, WorkloadIdentityCredential, WorkloadIdentityCredentialOptions,
};
use farshore_objects::remote::Http;
use farshore_objects::{BucketUrl, Credentials, KeyKind};
use std::sync::Arc;

type Issuer = Arc<dyn TokenCredential>;

pub(crate) enum Identity {
    Anonymous,
    Key(SharedKey),
    /// The query of a shared access signature.
    Sas(String),
    Token(String),
    /// Entra ID issues the tokens, and the SDK caches each until shortly before it expires.
    Entra(Issuer),
}

impl Identity {
    /// `http` is the bucket's own client.
    pub fn of(url: &BucketUrl, credentials: &Credentials, http: &Http) -> Result<Identity, String> {
        if credentials.is_anonymous() {
            return Ok(Identity::Anonymous);
        }
        let is_bearer = credentials.is_chain() || matches!(credentials.kind(), KeyKind::Token | KeyKind::Entra { .. });
        if is_bearer && url.is_plain_http() {
            return Err("tokens of Entra ID are sent only over https: use that, or give an account's key or a `sas`".to_owned());
        }
        let options = |http| transport::options(Arc::new(Unsigned(http)));
        let (Some(name), Some(secret)) = (credentials.access_key(), credentials.secret_key()) else {
            return chain(options(Http::for_keys()?)).map(Identity::Entra).map_err(|error| error.to_string());
        };
        match credentials.kind() {
            KeyKind::Pair if name == url.namespace() => SharedKey::new(name, secret).map(Identity::Key),
            KeyKind::Pair => Err(format!("at Azure the access key is the account's name: write {}", url.namespace())),
            KeyKind::Sas => Ok(Identity::Sas(secret.trim_start_matches('?').to_owned())),
            KeyKind::Token => Ok(Identity::Token(secret.to_owned())),
            KeyKind::Entra { tenant, authority } => {
                // A custom authority uses the bucket's HTTP client, and so its proxy and trusted certificates.
                let http = if authority.is_some() { http.clone() } else { Http::for_keys()? };
                let options = ClientOptions { cloud: Some(Arc::new(cloud(authority.as_deref()))), ..options(http) };
                application(tenant, name, secret, options).map(Identity::Entra).map_err(|error| error.to_string())
            }
            KeyKind::GoogleFile => {
                Err("these credentials are for Google: give an account's key, a `sas` or a `client_secret`".to_owned())
            }
        }
    }
}

fn cloud(authority: Option<&str>) -> CloudConfiguration {
    let Some(authority) = authority else { return CloudConfiguration::AzurePublic };
    let mut custom = CustomConfiguration::default();
    custom.authority_host = authority.to_owned();
    custom.into()
}

fn application(tenant: &str, client: &str, secret: &str, client_options: ClientOptions) -> azure_core::Result<Issuer> {
    let options = Some(ClientSecretCredentialOptions { client_options });
    Ok(ClientSecretCredential::new(tenant, client.to_owned(), Secret::new(secret.to_owned()), options)?)
}

/// Chooses as Microsoft's tools do on a server: an application's secret, then a workload's identity, then the machine's.
fn chain(client_options: ClientOptions) -> azure_core::Result<Issuer> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let client = variable("AZURE_CLIENT_ID");
    if let (Some(tenant), Some(client), Some(secret)) = (variable("AZURE_TENANT_ID"), &client, variable("AZURE_CLIENT_SECRET")) {
        return application(&tenant, client, &secret, client_options);
    }
    if variable("AZURE_FEDERATED_TOKEN_FILE").is_some() {
        let credential_options = ClientAssertionCredentialOptions { client_options };
        let options = WorkloadIdentityCredentialOptions { credential_options, ..Default::default() };
        return Ok(WorkloadIdentityCredential::new(Some(options))?);
    }
    let options = ManagedIdentityCredentialOptions { user_assigned_id: client.map(UserAssignedId::ClientId), client_options };
    Ok(ManagedIdentityCredential::new(Some(options))?)
}
