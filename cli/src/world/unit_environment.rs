//! Gives the units of systemd what a command has found the buckets and their credentials by: variables, and its home directory.
//!
//! A unit inherits nothing. So these go into a file that only root can read, and what would not work in a unit is refused.

use super::units;
use crate::bucket_args::Source;
use crate::error::CliError;
use farshore_control::internal::deployment::tls;
use farshore_control::internal::enrollment::Host;
use farshore_objects::{Credentials as Keys, key_file, key_names};
use farshore_types::BucketKind;
use farshore_types::topology::{BucketSpec, Credentials, Topology};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The ends of the names of variables whose credentials expire.
const TEMPORARY: [&str; 2] = ["_SESSION_TOKEN", "_ACCESS_TOKEN"];
/// The ends of the names of variables that say nothing of who a process is.
const NO_IDENTITY: [&str; 5] = ["_REGION", "_PAGER", "_OUTPUT", "_RETRY_MODE", "_MAX_ATTEMPTS"];
const PROXIES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];
const USE_A_FILE: &str = "put the credentials into a file of root, and name it with --credentials or in the topology";

type Variables = BTreeMap<String, String>;

/// How the variables of a cloud's chain begin, and its files in a home directory.
fn chain(kind: BucketKind) -> (&'static [&'static str], &'static [&'static str]) {
    match kind {
        BucketKind::S3 => (&["AWS_"], &[".aws/config", ".aws/credentials"]),
        BucketKind::Gcs => (
            &["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_CLOUD_", "GCE_"],
            &[".config/gcloud/application_default_credentials.json"],
        ),
        BucketKind::Azure => (&["AZURE_", "IDENTITY_"], &[]),
        BucketKind::Embedded | BucketKind::OpenDal | BucketKind::File => (&[], &[]),
    }
}

fn buckets(topology: &Topology) -> impl Iterator<Item = &BucketSpec> {
    let witnesses = topology.volumes().iter().filter_map(|volume| volume.witness.as_ref());
    topology.regions().iter().map(|region| &region.bucket).chain(witnesses.map(|witness| &witness.bucket))
}

/// Whether a process reads this variable in order to use the bucket. A profile's `credential_process` needs `PATH`.
fn reads(bucket: &BucketSpec, name: &str) -> bool {
    let has_keys = match &bucket.credentials {
        Credentials::Env(prefix) => key_names().any(|key| name == format!("{prefix}_{}", key.to_uppercase())),
        Credentials::Chain => {
            matches!(name, "HOME" | "PATH") || chain(bucket.url.kind()).0.iter().any(|start| name.starts_with(start))
        }
        Credentials::File(path) => name == "HOME" && path.starts_with("~"),
        _ => false,
    };
    // A chain may ask its cloud for keys, wherever the bucket is.
    let calls_cloud = bucket.url.is_cloud() || bucket.credentials == Credentials::Chain;
    let has_tls = calls_cloud || (bucket.url.directory().is_none() && !bucket.url.is_plain_http());
    has_keys || (has_tls && name.starts_with("SSL_CERT_")) || (calls_cloud && PROXIES.contains(&&*name.to_uppercase()))
}

/// The files that a process may read in order to use the bucket.
fn files(topology: &Topology, bucket: &BucketSpec, variables: &Variables) -> Vec<PathBuf> {
    let own = match (&bucket.credentials, variables.get("HOME")) {
        (Credentials::File(path), _) => vec![key_file(topology.base_dir(), path)],
        (Credentials::Chain, Some(home)) => chain(bucket.url.kind()).1.iter().map(|file| Path::new(home).join(file)).collect(),
        _ => vec![],
    };
    own.into_iter().chain(bucket.url.options().ca.clone()).collect()
}

/// The variables of `all` that the units need. A value that names a file becomes its absolute path.
fn needed(topology: &Topology, mut all: Variables) -> Result<Variables, CliError> {
    all.retain(|name, value| {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        is_plain && !value.is_empty() && buckets(topology).any(|bucket| reads(bucket, name))
    });
    let mut read = Vec::from_iter(buckets(topology).flat_map(|bucket| files(topology, bucket, &all)));
    for (name, value) in &mut all {
        if TEMPORARY.iter().any(|end| name.ends_with(end)) {
            let what = format!("${name} has temporary credentials, and nothing could renew them in the units");
            return Err(CliError::usage(what, format!("{USE_A_FILE}; another program may renew that file")));
        }
        if value.contains(['\n', '\r']) {
            return Err(CliError::usage(format!("${name} has several lines, so the units cannot get it"), "correct or unset it"));
        }
        if name.ends_with("_FILE") || name.ends_with("_CREDENTIALS") {
            let file = std::path::absolute(key_file("".as_ref(), value.as_ref())).unwrap_or_else(|_| PathBuf::from(&value));
            *value = file.display().to_string();
            read.push(file);
        }
    }
    match read.iter().find_map(|file| units::obstacle(file)) {
        Some(why) => Err(CliError::usage(why, "give the file to root, in a directory such as /etc")),
        None => Ok(all),
    }
}

/// A line of an `EnvironmentFile`.
fn line(name: &str, value: &str) -> String {
    let escaped: String = value.chars().flat_map(|c| "\\\"$`".contains(c).then_some('\\').into_iter().chain([c])).collect();
    format!("{name}=\"{escaped}\"\n")
}

/// The lines of the host's file, by their variables.
fn known(host: &Host) -> Variables {
    let text = std::fs::read_to_string(units::environment_file(host)).unwrap_or_default();
    text.lines().filter_map(|line| Some((line.split_once('=')?.0.to_owned(), format!("{line}\n")))).collect()
}

/// Variables that the operator gives the units are not known here, so nothing is missed then.
fn check_set(lines: &Variables, prefix: &str, fix: &str) -> Result<(), CliError> {
    match Keys::from_variables(prefix, |name| lines.get(name).cloned()) {
        Err(_) if !units::has_own_environment() => {
            let what =
                format!("the units would not have ${prefix}_ACCESS_KEY and ${prefix}_SECRET_KEY, so they could not use a bucket");
            Err(CliError::usage(what, fix))
        }
        _ => Ok(()),
    }
}

fn own_variables() -> Variables {
    std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))).collect()
}

/// The text of the host's file: what it has, and what this command has. Fails if the units could not use a bucket. Changes nothing.
pub fn plan(host: &Host, topology: &Topology) -> Result<String, CliError> {
    let mut lines = known(host);
    lines.extend(needed(topology, own_variables())?.iter().map(|(name, value)| (name.clone(), line(name, value))));
    for bucket in buckets(topology) {
        if let Credentials::Env(prefix) = &bucket.credentials {
            check_set(&lines, prefix, "set these variables, and repeat the command")?;
        }
    }
    Ok(lines.into_values().collect())
}

/// Writes the host's file, if the units need one.
pub fn write(host: &Host, topology: &Topology) -> Result<(), CliError> {
    let text = plan(host, topology)?;
    if text.is_empty() { Ok(()) } else { Ok(tls::write(&units::environment_file(host), &text)?) }
}

/// Refuses credentials of a further region that this command finds in variables or in its home directory, unless the host's units have them.
pub fn check_further(host: Option<&Host>, source: Option<&Source>, kind: BucketKind) -> Result<(), CliError> {
    let Some(lines) = host.filter(|host| host.has_units && !units::has_own_environment()).map(known) else { return Ok(()) };
    let lacking = match source {
        Some(Source::Env(prefix)) => return check_set(&lines, prefix, USE_A_FILE),
        Some(Source::Chain(_)) => {
            let ((starts, files), own) = (chain(kind), own_variables());
            let is_read = |name: &str, value: &str| match name {
                "HOME" => files.iter().any(|file| Path::new(value).join(file).exists()),
                _ if NO_IDENTITY.iter().any(|end| name.ends_with(end)) => false,
                _ => !value.is_empty() && starts.iter().any(|start| name.starts_with(start)),
            };
            own.into_iter().find(|(name, value)| is_read(name, value) && !lines.contains_key(name))
        }
        _ => None,
    };
    lacking.map_or(Ok(()), |(name, _)| {
        Err(CliError::usage(
            format!("the units would not have ${name}, by which the cloud's chain finds credentials"),
            USE_A_FILE,
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(credentials: &str, variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let text = format!(
            "format = 1\nname = \"w\"\n[region.r]\nnodes = [{{ name = \"a\", listen = \"10.0.0.1:1\" }}]\n\
             bucket = {{ url = \"s3://one\", credentials = {{ {credentials} }} }}\n[volume.v]\ninitial_primary = \"r\"\n"
        );
        let all = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        needed(&Topology::parse(&text, "t").unwrap(), all).map(|it| it.into_keys().collect()).map_err(|error| error.what)
    }

    #[test]
    fn the_units_get_what_the_buckets_need_and_no_other_secret() {
        let all =
            ["AWS_PROFILE", "AZURE_CLIENT_SECRET", "HOME", "MY_ACCESS_KEY", "MY_PASSWORD", "https_proxy"].map(|it| (it, "/x"));
        assert_eq!(given("chain = 'aws'", &all).unwrap(), ["AWS_PROFILE", "HOME", "https_proxy"]);
        assert_eq!(given("env = 'MY'", &all).unwrap(), ["MY_ACCESS_KEY", "https_proxy"]);
        assert_eq!(given("file = 'r.keys'", &all).unwrap(), ["https_proxy"]);
        assert_eq!(line("A", r#"a"$b`\ %i"#), concat!(r#"A="a\"\$b\`\\ %i""#, "\n"));
    }

    #[test]
    fn what_would_not_work_in_a_unit_is_refused() {
        let error = given("chain = 'aws'", &[("AWS_SESSION_TOKEN", "canary")]).unwrap_err();
        assert!(error.contains("$AWS_SESSION_TOKEN has temporary") && !error.contains("canary"), "{error}");
        let home = tempfile::tempdir_in("/tmp").unwrap();
        let file = home.path().join(".aws/credentials");
        tls::write(&file, "").unwrap();
        for (name, path) in [("HOME", home.path()), ("AWS_SHARED_CREDENTIALS_FILE", file.as_path())] {
            assert!(given("chain = 'aws'", &[(name, path.to_str().unwrap())]).unwrap_err().contains("a /tmp of their own"));
        }
    }
}
