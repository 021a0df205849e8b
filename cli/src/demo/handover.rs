//! The last steps of the demonstration: the primary's region is lost with a file that only it has, and comes back. They use
//! `farshore cp`, so they are the same with and without FUSE.

use super::Step;
use super::processes::DemoWorld;
use super::steps::{AWAY, Failed, HOME, mib, record_figure, until_synced, wait_for};
use serde_json::Value;
use std::fs;

/// Name and length of the file that is lost with the region, and of the one that is written while the region is gone.
const LATE: (&str, usize) = ("late", 1 << 20);
const MEANWHILE: (&str, usize) = ("meanwhile", 8 << 20);

fn content((name, length): (&str, usize)) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

fn put(world: &DemoWorld, file: (&str, usize)) -> Result<(), Failed> {
    let source = world.dir().join(file.0);
    fs::write(&source, content(file))?;
    world.run(&["cp", &source.to_string_lossy(), &format!("demo:/{}", file.0)]).map(drop)
}

/// Runs a verb that must succeed, and returns its JSON.
fn report(world: &DemoWorld, words: &[&str]) -> Result<Value, Failed> {
    let output = world.run(&[words, &["--json"]].concat())?;
    serde_json::from_slice(&output.stdout).map_err(|error| Failed::new(format!("`farshore {}`: {error}", words.join(" "))))
}

/// Takes a number from a report into the step's figures.
fn figure(step: &mut Step, report: &Value, key: &str) -> Result<u64, Failed> {
    let number = report[key].as_u64().ok_or_else(|| Failed::new(format!("{key} is missing in {report}")))?;
    record_figure(step, key, number);
    Ok(number)
}

pub fn lose_region(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    world.run(&["up"])?;
    until_synced(world)?;
    world.run(&["replication", "pause", "--target", AWAY])?;
    put(world, LATE)?;
    wait_for(world, "the mirror knows the file, and lacks its data", |world| {
        let lag = world.lag(AWAY)?;
        Ok(lag.entries_behind == Some(0) && lag.bytes_behind >= Some(LATE.1 as u64))
    })?;
    let killed = world.kill_region(HOME)?;
    record_figure(step, "killed", killed);
    Ok(format!("the bucket came back and took /{}; before that was copied, all {killed} servers of {HOME} were killed", LATE.0))
}

pub fn promote(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    let done = report(world, &["failover", "--to", AWAY, "--at", "data", "--confirm-dead", HOME])?;
    let epoch = figure(step, &done, "epoch")?;
    world.run(&["replication", "resume", "--target", AWAY])?;
    put(world, MEANWHILE)?;
    Ok(format!("{AWAY} is the primary of epoch {epoch}, and has taken {} of new data", mib(MEANWHILE.1 as u64)))
}

pub fn show_losses(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    let manifest = report(world, &["manifest", "show"])?;
    let (operations, bytes) = (figure(step, &manifest, "operations")?, figure(step, &manifest, "bytes")?);
    if bytes != LATE.1 as u64 || manifest["complete"] != false {
        return Err(Failed::new(format!("the manifest should name /{} alone, and be incomplete: {manifest}", LATE.0)));
    }
    let operations = farshore_types::counted(operations, "operation");
    Ok(format!("the manifest names {operations} with the {} of /{}; {HOME} may know of more", mib(bytes), LATE.0))
}

pub fn come_back(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    world.run(&["up"])?;
    let export = world.dir().join("lost");
    let done = report(world, &["failback", "--to", HOME, "--export", &export.to_string_lossy()])?;
    figure(step, &done, "bytes_diverged")?;
    let (moved, written) = (figure(step, &done, "bytes_moved")?, MEANWHILE.1 as u64);
    if !(written..=written + written / 20).contains(&moved) || done["manifest"]["complete"] != true {
        return Err(Failed::new(format!("only the {written} new bytes should move, and the manifest be complete: {done}")));
    }
    let mut exported = fs::read_dir(&export)?.flatten().filter_map(|epoch| fs::read(epoch.path().join(LATE.0)).ok());
    if exported.next() != Some(content(LATE)) {
        return Err(Failed::new(format!("the export lacks the content of /{}", LATE.0)));
    }
    if world.run(&["cat", &format!("demo:/{}", MEANWHILE.0)])?.stdout != content(MEANWHILE) {
        return Err(Failed::new(format!("/{} differs in {HOME}", MEANWHILE.0)));
    }
    let (moved, diverged) = (mib(moved), mib(written));
    Ok(format!("{HOME} leads again; {moved} moved for a difference of {diverged}, and /{} is exported whole", LATE.0))
}
