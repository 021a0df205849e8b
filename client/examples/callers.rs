//! Acts for two users, as a gateway does, and shows that one cannot read the other's file: `callers URL TOKEN_FILE`.

use farshore_client::fs::Caller;
use std::error::Error;
use std::io::ErrorKind;
use std::path::Path;

pub async fn run(url: &str, token: &Path) -> Result<String, Box<dyn Error>> {
    let root = farshore_client::connect(url, token).await?.as_caller(Caller::root());
    root.create_dir_all("/users/1000").await?;
    root.set_owner("/users/1000", Some(1000), Some(100)).await?;

    // All three share one session and one cache.
    let owner = root.as_caller(Caller::new(1000, 100).with_umask(0o077));
    let other = root.as_caller(Caller::new(1001, 100).with_groups([20, 21]));
    owner.write("/users/1000/notes", "private").await?;
    let answer = match other.read("/users/1000/notes").await {
        Ok(notes) => String::from_utf8(notes)?,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => error.to_string(),
        Err(error) => return Err(error.into()),
    };

    root.shutdown().await?;
    Ok(answer)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, token] = arguments.as_slice() else { return Err("usage: callers URL TOKEN_FILE".into()) };
    println!("{}", run(url, Path::new(token)).await?);
    Ok(())
}
