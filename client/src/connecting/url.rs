//! The URL of a volume.

use super::AccessError;
use super::error::has_secret;
use farshore_types::topology::is_address;

/// The beginning of a volume's URL.
pub const SCHEME: &str = "farshore://";

/// `farshore://HOST:PORT,HOST:PORT/VOLUME`, or a bare `VOLUME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeUrl {
    /// The nodes to ask first, each as `host:port`. A bare name has none.
    pub nodes: Vec<String>,
    /// The volume's name.
    pub volume: String,
}

impl VolumeUrl {
    /// Parses a URL or a bare name. Refuses a text with a token's secret in it, because messages and logs repeat names and addresses.
    pub fn parse(text: &str) -> Result<VolumeUrl, AccessError> {
        if has_secret(text) {
            return Err(AccessError::SecretInUrl);
        }
        let Some(rest) = text.strip_prefix(SCHEME) else { return Ok(VolumeUrl { nodes: vec![], volume: text.to_owned() }) };
        match rest.split_once('/') {
            Some((nodes, volume)) if nodes.split(',').all(is_address) && !volume.is_empty() && !volume.contains('/') => {
                Ok(VolumeUrl { nodes: nodes.split(',').map(str::to_owned).collect(), volume: volume.to_owned() })
            }
            _ => Err(AccessError::Url { url: text.to_owned() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::TokenId;

    #[test]
    fn a_url_names_nodes_and_one_volume() {
        let parsed = |text| VolumeUrl::parse(text).map(|url| (url.nodes.join(" "), url.volume)).unwrap();
        assert_eq!(parsed("files"), (String::new(), "files".to_owned()));
        assert_eq!(parsed("farshore://a:1,[::1]:2/files"), ("a:1 [::1]:2".to_owned(), "files".to_owned()));
        for wrong in
            ["farshore://a/files", "farshore://a:1", "farshore://a:1/", "farshore://a:1,/files", "farshore://a:1/files/x"]
        {
            assert!(matches!(VolumeUrl::parse(wrong), Err(AccessError::Url { .. })), "{wrong}");
        }
    }

    #[test]
    fn law_31_a_secret_in_a_url_is_refused_and_not_repeated() {
        let secret = farshore_wire::token::secret(TokenId([7; 8]), [1; 32]);
        for text in [secret.clone(), format!("farshore://{secret}@a:1/files"), format!("farshore://a/files?token={secret}")] {
            assert!(matches!(VolumeUrl::parse(&text), Err(AccessError::SecretInUrl)));
        }
    }
}
