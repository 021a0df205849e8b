//! What people write for `--bucket` and `--bucket2`, and whether there are keys for it.

use crate::error::CliError;
use crate::topology_file::World;
use farshore_client::ClientConfig;
use farshore_objects::BucketUrl;
use farshore_types::BucketKind;
use std::time::Duration;

/// How long the search for keys may take. After that the mount goes on, and waits for its bucket as usual.
const SEARCH_MAX: Duration = Duration::from_secs(10);
/// What Amazon's SDK says when its chain has found no keys. It has no error type for that.
const NO_KEYS: &str = "no credentials found in chain";

/// The URL for a region's name, or for the plain address of a bucket of S3, as JuiceFS takes it. Any other URL stays as it is.
pub fn url_of(world: &World, text: &str) -> Result<String, CliError> {
    match text.split_once("://") {
        Some(("http" | "https", rest)) => Ok(of_amazon(rest).unwrap_or_else(|| format!("s3+{text}"))),
        Some(_) => Ok(text.to_owned()),
        None => world
            .region(text)
            .map(|region| region.bucket.url.to_string())
            .map_err(|error| CliError { mend: format!("{}\nor write a bucket's URL, such as s3://BUCKET", error.mend), ..error }),
    }
}

/// Converts `BUCKET.s3.REGION.amazonaws.com`, which has the bucket's name in the host.
fn of_amazon(address: &str) -> Option<String> {
    let (host, prefix) = address.split_at(address.find('/').unwrap_or(address.len()));
    let (bucket, region) = host.strip_suffix(".amazonaws.com")?.rsplit_once(".s3.")?;
    (!region.contains('.') && !prefix.contains('?')).then(|| format!("s3://{bucket}{prefix}?region={region}"))
}

/// Fails if the command line names a bucket of S3 for which neither it, nor the topology, nor this machine has keys. The client
/// would take that for a bucket that is not up yet, and wait.
pub async fn check_keys(config: &ClientConfig) -> Result<(), CliError> {
    let named = config.buckets.iter().map(|bucket| (&bucket.url, &bucket.credentials));
    let all = config.first_bucket.iter().map(|(url, keys)| (url, keys)).chain(named);
    for (url, _) in all.filter(|(url, keys)| keys.is_none() && url.kind() == BucketKind::S3) {
        if tokio::time::timeout(SEARCH_MAX, lacks_keys(url)).await == Ok(true) {
            let mend = "set FARSHORE_ACCESS_KEY and FARSHORE_SECRET_KEY (for --bucket2: FARSHORE_ACCESS_KEY2 and \
                FARSHORE_SECRET_KEY2), or name a region, whose keys the topology has";
            return Err(CliError::failed(format!("no keys for this URL: {url}"), mend));
        }
    }
    Ok(())
}

async fn lacks_keys(url: &BucketUrl) -> bool {
    let Ok(bucket) = farshore_objects::open(url, None).await else { return false };
    bucket.list("", None, 1).await.is_err_and(|error| error.to_string().contains(NO_KEYS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology_file::WorldArgs;

    #[test]
    fn a_bucket_is_named_by_its_region_or_by_a_plain_address() {
        let temp = tempfile::tempdir().unwrap();
        let world = WorldArgs { dir: Some(temp.path().to_owned()), ..WorldArgs::default() }.declared().unwrap();
        for (text, url) in [
            ("eu-west", "s3+http://127.0.0.1:7441/eu-west"),
            ("http://minio:9000/data", "s3+http://minio:9000/data"),
            ("https://minio/data/below", "s3+https://minio/data/below"),
            ("https://my.data.s3.eu-west-1.amazonaws.com", "s3://my.data?region=eu-west-1"),
            ("gs://data", "gs://data"),
        ] {
            assert_eq!(url_of(&world, text).unwrap(), url);
            BucketUrl::parse(url).unwrap();
        }
        let typo = url_of(&world, "eu-wets").unwrap_err();
        assert!(typo.exit == 2 && typo.mend.contains("\"eu-west\"") && typo.mend.contains("s3://BUCKET"), "{typo}");
    }
}
