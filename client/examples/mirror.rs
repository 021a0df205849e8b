//! Reads a file in a mirror's region, through a cache on disk: `mirror URL TOKEN_FILE REGION CACHE_DIR PATH`.

use farshore_client::{ConnectOptions, Consistency};
use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

pub async fn run(url: &str, token: &Path, region: &str, cache: &Path, path: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    let options = ConnectOptions::new().region(region).read_only(true).consistency(Consistency::Region);
    let options = options.cache([cache], 1 << 30).call_timeout(Duration::from_secs(30));
    let fs = options.connect(url, token).await?;

    // With this consistency the mirror's own nodes answer, also without the primary, so the file may be an earlier version. A block that
    // has not reached the region's bucket yet comes from another one.
    let data = fs.read(path).await?;

    fs.shutdown().await?;
    Ok(data)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, token, region, cache, path] = arguments.as_slice() else {
        return Err("usage: mirror URL TOKEN_FILE REGION CACHE_DIR PATH".into());
    };
    let data = run(url, Path::new(token), region, Path::new(cache), path).await?;
    Ok(std::io::stdout().write_all(&data)?)
}
