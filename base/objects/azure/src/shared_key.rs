//! Signs requests with an account's key, which the SDK cannot do. Azure documents the scheme as "Authorize with Shared Key".

use azure_core::base64;
use azure_core::http::Request;
use ring::hmac;
use std::collections::BTreeMap;

/// The standard headers that a signature covers, in its order.
const SIGNED: [&str; 11] = [
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
    "date",
    "if-modified-since",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
];

pub(crate) struct SharedKey {
    account: String,
    key: hmac::Key,
}

impl SharedKey {
    pub fn new(account: &str, key: &str) -> Result<SharedKey, String> {
        // The decoder's own message quotes a letter of the key.
        let key = base64::decode(key).map_err(|_| "the secret key is not base64: give the account's key as Azure shows it")?;
        Ok(SharedKey { account: account.to_owned(), key: hmac::Key::new(hmac::HMAC_SHA256, &key) })
    }

    /// The value of the header `Authorization`.
    pub fn authorization(&self, request: &Request) -> String {
        let mut headers: BTreeMap<_, _> = request.headers().iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        headers.retain(|name, value| (*name, *value) != ("content-length", "0"));
        let query: BTreeMap<_, _> = request.url().query_pairs().map(|(name, value)| (name.to_lowercase(), value)).collect();
        let mut lines = vec![request.method().to_string()];
        lines.extend(SIGNED.map(|name| headers.get(name).copied().unwrap_or_default().to_owned()));
        lines.extend(headers.iter().filter(|(name, _)| name.starts_with("x-ms-")).map(|(name, value)| format!("{name}:{value}")));
        lines.push(format!("/{}{}", self.account, request.url().path()));
        lines.extend(query.iter().map(|(name, value)| format!("{name}:{value}")));
        format!("SharedKey {}:{}", self.account, base64::encode(hmac::sign(&self.key, lines.join("\n").as_bytes())))
    }
}
