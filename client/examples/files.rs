//! Writes a file, gives it its final name, and lists its directory: `files URL TOKEN_FILE`.

use futures::TryStreamExt;
use std::error::Error;
use std::path::Path;

pub async fn run(url: &str, token: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    let fs = farshore_client::connect(url, token).await?;

    // Readers see the old report or the whole new one, because a rename is one step.
    fs.create_dir_all("/reports/daily").await?;
    fs.write("/reports/daily/.new", "all is well\n").await?;
    fs.rename("/reports/daily/.new", "/reports/daily/today.txt").await?;

    let mut lines = vec![];
    let mut entries = fs.read_dir("/reports/daily").await?;
    while let Some(entry) = entries.try_next().await? {
        lines.push(format!("{} has {} bytes", entry.path().display(), entry.metadata().size));
    }

    fs.shutdown().await?;
    Ok(lines)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, token] = arguments.as_slice() else { return Err("usage: files URL TOKEN_FILE".into()) };
    println!("{}", run(url, Path::new(token)).await?.join("\n"));
    Ok(())
}
