//! Takes a snapshot of a volume, and lists all of its snapshots: `snapshot DEPLOYMENT_DIR VOLUME NAME`.

use farshore_control::progress::Event;
use farshore_control::{Context, Location};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

pub async fn run(dir: &Path, volume: &str, name: &str) -> Result<Vec<String>, Box<dyn Error>> {
    // An operation prints nothing, so the program says what it waits for.
    let context = Context::default().with_timeout(Duration::from_secs(120)).with_progress(|event| {
        if let Event::Waiting { what, why } = event {
            eprintln!("waiting for {what}: {why}");
        }
    });

    // The directory has the topology and the operator's token. On another machine, set `topology` and `token` instead.
    let deployment = Location { dir: Some(dir.to_owned()), context, ..Location::default() }.running()?;

    deployment.create_snapshot(Some(volume), Some(name), "/").await?;
    let list = deployment.snapshots(Some(volume)).await?;
    Ok(list
        .snapshots
        .iter()
        .map(|snapshot| format!("{} is {} in {}", snapshot.name, snapshot.state, snapshot.location))
        .collect())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [dir, volume, name] = arguments.as_slice() else { return Err("usage: snapshot DEPLOYMENT_DIR VOLUME NAME".into()) };
    println!("{}", run(Path::new(dir), volume, name).await?.join("\n"));
    Ok(())
}
