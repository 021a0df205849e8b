//! The plain addresses of buckets, as JuiceFS and browsers have them.

/// The URL for the plain address of a bucket of S3. Any other text stays as it is.
pub fn as_url(text: &str) -> String {
    match text.split_once("://") {
        Some(("http" | "https", rest)) => of_amazon(rest).unwrap_or_else(|| format!("s3+{text}")),
        _ => text.to_owned(),
    }
}

/// Converts `BUCKET.s3.REGION.amazonaws.com`, which has the bucket's name in the host.
fn of_amazon(address: &str) -> Option<String> {
    let (host, prefix) = address.split_at(address.find('/').unwrap_or(address.len()));
    let (bucket, region) = host.strip_suffix(".amazonaws.com")?.rsplit_once(".s3.")?;
    (!region.contains('.') && !prefix.contains('?')).then(|| format!("s3://{bucket}{prefix}?region={region}"))
}
