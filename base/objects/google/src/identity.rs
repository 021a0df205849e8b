//! Turns credentials into what authorises a request at Google. Only the credential chain searches the environment for keys.

use farshore_objects::{Credentials, KeyKind};
use google_cloud_auth::credentials::{
    Builder, CacheableResource, Credentials as Identity, CredentialsProvider, EntityTag, anonymous, external_account,
    service_account, user_account,
};
use google_cloud_gax::error::CredentialsError;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap, HeaderValue, Uri};

/// The SDK's messages about a file may quote it, so none of them is passed on.
pub(crate) fn of(credentials: &Credentials, endpoint: &str) -> Result<Identity, String> {
    if credentials.is_anonymous() {
        return Ok(anonymous::Builder::new().build());
    }
    if endpoint.starts_with("http://") && !is_loopback(endpoint) {
        return Err("Google's tokens leave this machine only over https: write `endpoint=https://HOST`".to_owned());
    }
    let identity = match (credentials.kind(), credentials.secret_key()) {
        (_, None) => chain().ok_or("Google's default credentials cannot be read: see GOOGLE_APPLICATION_CREDENTIALS"),
        (KeyKind::GoogleFile, Some(text)) => file(text)
            .ok_or("the file is no whole service_account, external_account or authorized_user: get it from Google again"),
        (KeyKind::Token, Some(text)) => token(text).ok_or("the `access_token` has letters that no token has"),
        _ => Err("Google takes no such credentials: give the JSON file of a service account, or an `access_token`"),
    };
    identity.map_err(str::to_owned)
}

fn is_loopback(endpoint: &str) -> bool {
    endpoint.parse::<Uri>().is_ok_and(|address| address.host().is_some_and(farshore_types::host::is_loopback))
}

fn chain() -> Option<Identity> {
    Builder::default().build().ok().map(|found| Public(found).into())
}

fn file(text: &str) -> Option<Identity> {
    let json: serde_json::Value = serde_json::from_str(text).ok()?;
    match json["type"].as_str()? {
        "service_account" => service_account::Builder::new(json).build().ok(),
        "external_account" => external_account::Builder::new(json).build().ok(),
        "authorized_user" => user_account::Builder::new(json).build().ok(),
        _ => None,
    }
}

fn token(text: &str) -> Option<Identity> {
    let mut value = HeaderValue::from_str(&format!("Bearer {text}")).ok()?;
    value.set_sensitive(true);
    Some(Token(value).into())
}

/// A token that another program renews in its file.
#[derive(Debug)]
struct Token(HeaderValue);

impl CredentialsProvider for Token {
    async fn headers(&self, _: Extensions) -> Result<CacheableResource<HeaderMap>, CredentialsError> {
        Ok(CacheableResource::New { entity_tag: EntityTag::new(), data: HeaderMap::from_iter([(AUTHORIZATION, self.0.clone())]) })
    }

    async fn universe_domain(&self) -> Option<String> {
        None
    }
}

/// An identity in Google's public cloud. Otherwise the SDK would wait for the machine's metadata service to name the cloud while a bucket
/// is opened.
#[derive(Debug)]
struct Public(Identity);

impl CredentialsProvider for Public {
    async fn headers(&self, extensions: Extensions) -> Result<CacheableResource<HeaderMap>, CredentialsError> {
        self.0.headers(extensions).await
    }

    async fn universe_domain(&self) -> Option<String> {
        None
    }
}
