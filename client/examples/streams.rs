//! Uploads a local file of any size, and reads its end back: `streams URL TOKEN_FILE LOCAL_FILE PATH`.

use std::error::Error;
use std::io::SeekFrom;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

pub async fn run(url: &str, token: &Path, local: &Path, path: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    let fs = farshore_client::connect(url, token).await?;

    let mut source = tokio::fs::File::open(local).await?;
    let mut target = fs.create(path).await?.into_stream();
    let size = tokio::io::copy(&mut source, &mut target).await?;
    // The data is durable only when this has succeeded.
    target.close().await?;

    let mut stream = fs.open(path).await?.into_stream();
    stream.seek(SeekFrom::Start(size.saturating_sub(100))).await?;
    let mut end = vec![];
    stream.read_to_end(&mut end).await?;

    fs.shutdown().await?;
    Ok(end)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, token, local, path] = arguments.as_slice() else {
        return Err("usage: streams URL TOKEN_FILE LOCAL_FILE PATH".into());
    };
    println!("{}", run(url, Path::new(token), Path::new(local), path).await?.escape_ascii());
    Ok(())
}
