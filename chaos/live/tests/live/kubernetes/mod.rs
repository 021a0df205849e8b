//! The chart in a real cluster of Kubernetes with one node. `cluster.sh` starts the cluster, and the cases are in `cases.py`.

use farshore_live::world::SOON;
use farshore_live::{binary, fuse, process};
use std::path::Path;
use std::process::Command;

fn run(class: &str) {
    fuse::require_fuse();
    let (here, directory) =
        (Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos/live/tests/live/kubernetes"), tempfile::tempdir().unwrap());
    let programs = binary::farshore().parent().unwrap().display();
    let mut command = Command::new("bash");
    command.arg(here.join("cluster.sh")).arg(directory.path()).args(["python3", "-B"]).arg(here.join("cases.py")).arg(class);
    command.env("FARSHORE_BIN", binary::farshore()).env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
    process::succeed(&mut command, 30 * SOON);
}

#[test]
#[ignore = "needs Kubernetes and its sidecars; `./verify --all kubernetes` runs it"]
fn a_claim_lives_through_all_that_the_page_describes() {
    run("Page");
}
