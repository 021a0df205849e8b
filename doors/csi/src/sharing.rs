//! Where the controller leaves the nodes' credentials: in a secret of Kubernetes, which their pods mount, or in a file.

use crate::mounter::write_private;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use farshore_objects::remote::{Http, causes};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where Kubernetes puts the identity of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The name of the file in the secret.
const KEY: &str = "credentials.json";
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub enum Sharing {
    File(PathBuf),
    /// A secret in the namespace of this pod. It exists, and the pod may get and patch it.
    Secret(String),
}

/// Makes one request for a secret, and returns the secret.
async fn call(name: &str, method: http::Method, body: String) -> Result<Value, String> {
    let outside = "this process runs in no pod that has a service account";
    let read = |file: &str| std::fs::read_to_string(Path::new(SERVICE_ACCOUNT).join(file)).map_err(|_| outside);
    let [host, port] = ["HOST", "PORT"].map(|what| std::env::var(format!("KUBERNETES_SERVICE_{what}")).map_err(|_| outside));
    let host = host.map(|host| if host.contains(':') { format!("[{host}]") } else { host })?;
    let request = http::Request::builder()
        .method(method)
        .uri(format!("https://{host}:{}/api/v1/namespaces/{}/secrets/{name}", port?, read("namespace")?.trim()))
        .header(AUTHORIZATION, format!("Bearer {}", read("token")?.trim()))
        .header(CONTENT_TYPE, "application/merge-patch+json");
    let (request, http) = (
        request.body(body.into()).map_err(|error| error.to_string())?,
        Http::trusting(&Path::new(SERVICE_ACCOUNT).join("ca.crt"))?,
    );
    let answer = tokio::time::timeout(ANSWER_WITHIN, http.send(request)).await.map_err(|_| "Kubernetes does not answer")?;
    let answer = answer.map_err(|error| causes(&*error))?;
    let document: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    match answer.status().is_success() {
        true => Ok(document),
        false => Err(format!("Kubernetes answers {}: {}", answer.status(), document["message"].as_str().unwrap_or_default())),
    }
}

impl Sharing {
    fn failed(&self, why: impl std::fmt::Display) -> String {
        match self {
            Sharing::File(path) => format!("{}: {why}", path.display()),
            Sharing::Secret(name) => format!("the secret {name}: {why}"),
        }
    }

    /// `None` if nothing was written yet.
    pub(crate) async fn read(&self) -> Result<Option<Vec<u8>>, String> {
        match self {
            Sharing::File(path) => match std::fs::read(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                read => read.map(Some).map_err(|error| self.failed(error)),
            },
            Sharing::Secret(name) => {
                let secret = call(name, http::Method::GET, String::new()).await.map_err(|why| self.failed(why))?;
                Ok(secret["data"][KEY].as_str().and_then(|text| STANDARD.decode(text).ok()))
            }
        }
    }

    pub(crate) async fn write(&self, text: &str) -> Result<(), String> {
        match self {
            Sharing::File(path) => write_private(path, text).map_err(|error| self.failed(error)),
            Sharing::Secret(name) => {
                let patch = json!({ "data": { KEY: STANDARD.encode(text) } }).to_string();
                call(name, http::Method::PATCH, patch).await.map(drop).map_err(|why| self.failed(why))
            }
        }
    }
}
