//! What people write for a bucket: a region's name, a plain address, or a URL.

use crate::{Deployment, Error};
use farshore_objects::as_url;

/// The URL for a region's name, or for the plain address of a bucket of S3, as JuiceFS takes it. Any other URL stays as it is.
pub fn url_of(deployment: &Deployment, text: &str) -> Result<String, Error> {
    match text.split_once("://") {
        Some(_) => Ok(as_url(text)),
        None => deployment
            .region(text)
            .map(|region| region.bucket.url.to_string())
            .map_err(|error| Error { fix: format!("{}\nor write a bucket's URL, such as s3://BUCKET", error.fix), ..error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Location;
    use farshore_objects::BucketUrl;

    #[test]
    fn a_bucket_is_named_by_its_region_or_by_a_plain_address() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = Location { dir: Some(temp.path().to_owned()), ..Location::default() }.declared().unwrap();
        for (text, url) in [
            ("eu-west", "s3+http://127.0.0.1:7441/eu-west"),
            ("http://minio:9000/data", "s3+http://minio:9000/data"),
            ("https://minio/data/below", "s3+https://minio/data/below"),
            ("https://my.data.s3.eu-west-1.amazonaws.com", "s3://my.data?region=eu-west-1"),
            ("gs://data", "gs://data"),
        ] {
            assert_eq!(url_of(&deployment, text).unwrap(), url);
            BucketUrl::parse(url).unwrap();
        }
        let typo = url_of(&deployment, "eu-wets").unwrap_err();
        assert!(
            typo.kind == crate::ErrorKind::Invalid && typo.fix.contains("\"eu-west\"") && typo.fix.contains("s3://BUCKET"),
            "{typo}"
        );
    }
}
