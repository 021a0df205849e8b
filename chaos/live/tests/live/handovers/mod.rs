//! The volume changes hands: planned, unplanned and back (laws 19 to 22). This file has what the scenarios share.

mod apart;
mod bare_tags;
mod choices;
mod cloned;
mod emptied;
mod features;
mod lost;
mod numbers;
mod older_copy;
mod paused;
mod recovered;
mod removed;
mod revoked;
mod series;
mod shared_slices;
mod streams;
mod third;
mod upkeep;
mod witness;

use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, wait_for};
use farshore_types::{Ino, NewNode, Op, Role};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const BLOCK: usize = 64 << 10;
const FAILOVER: &str = "failover demo --to eu-west --at metadata --confirm-dead us-east";

/// Runs a command that must succeed, and returns its JSON.
pub fn run(world: &World, region: &str, line: &str) -> Value {
    world.operate(region, &format!("{line} --json")).done().json()
}

/// Runs a command that must end with this code, and returns its message.
#[track_caller]
pub fn refused(world: &World, line: &str, code: i32) -> String {
    let output = world.operate(PRIMARY, line);
    assert_eq!(output.status.code(), Some(code), "{line}: {}{}", output.text(), output.stderr);
    output.stderr
}

/// Looks until the result meets a condition. A failure shows the last result.
pub fn wait_until<T: Debug>(what: &str, look: impl Fn() -> T, is: impl Fn(&T) -> bool) -> T {
    let began = Instant::now();
    wait_for(what, 2 * SOON, || {
        let seen = look();
        assert!(is(&seen) || began.elapsed() < SOON, "timed out while waiting for {what}; last seen: {seen:?}");
        is(&seen).then_some(seen)
    })
}

fn wait_role(world: &World, region: &str, role: Role) {
    wait_until(&format!("{region} to be {role}"), || world.standing(region), |standing| standing.role == role);
}

/// Waits until a region is a mirror that has all the entries that the primary has now.
pub fn wait_follows(world: &World, region: &str, primary: &str) {
    let goal = world.standing(primary);
    wait_until(
        &format!("{region} to follow {primary} to {}", goal.applied),
        || world.standing(region),
        |it| it.role == Role::Mirror && it.lineage == goal.lineage && it.applied >= goal.applied && !it.diverged,
    );
}

/// The notices of `status` in a region, as one text.
fn notices(world: &World, region: &str) -> String {
    world.cli_in(region, &["status", "--json"]).json()["notices"].to_string()
}

fn wait_notice(world: &World, region: &str, words: &str) {
    wait_until(&format!("the notice {words:?}"), || notices(world, region), |notices| notices.contains(words));
}

pub fn complete_manifest(world: &World) -> Value {
    wait_until("a complete manifest", || run(world, MIRROR, "manifest show demo"), |manifest| manifest["complete"] == true)
}

/// The paths that a list of files or operations names, relative to the root.
pub fn paths(list: &Value) -> BTreeSet<&str> {
    let entries = list.as_array().unwrap_or_else(|| panic!("no list: {list}"));
    let named = entries.iter().flat_map(|entry| [&entry["path"], &entry["to"]]).filter_map(Value::as_str);
    named.map(|path| path.trim_start_matches('/')).collect()
}

/// A mount without a disk cache in the present primary's region.
pub fn mount_near(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, region: None, flags: &["--cache-size", "0"], within: Some(15 * SOON) })
}

/// A mount that writes from the first mirror's region.
fn mount_far(world: &World) -> Mount {
    world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--flip", "--cache-size", "0"], within: Some(15 * SOON) })
}

/// Waits until a mount takes changes. A call that is under way at a failover may fail.
pub fn wait_writable(mount: &Mount) {
    wait_until("the mount to write again", || write_durably(&mount.join("probe"), b""), Result::is_ok).unwrap();
}

/// A request for an empty file.
fn create(name: &str) -> Op {
    Op::Make { parent: Ino::ROOT, name: name.into(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 }
}

/// Writes a file that contains its name, without a mount.
pub fn put(world: &World, region: &str, name: &str) {
    let source = world.scratch("sources").join(name);
    std::fs::create_dir_all(source.parent().unwrap()).and_then(|()| std::fs::write(&source, name)).unwrap();
    world.operate(region, &format!("cp sources/{name} demo:/{name}")).done();
}

#[track_caller]
pub fn assert_has(world: &World, region: &str, name: &str) {
    assert_eq!(world.operate(region, &format!("cat demo:/{name} --region {region} --consistency region")).done().text(), name);
}

/// A file that another process is writing, so that no `close` of this one commits it or waits for it.
pub struct Upload(Child);

impl Upload {
    /// Returns when the mount has taken the first part.
    pub fn begin(path: &Path, first: &[u8]) -> Upload {
        let mut command = Command::new("dd");
        command.arg(format!("of={}", path.display())).args(["bs=64K", "conv=fsync", "status=none"]).env("LC_ALL", "C");
        let mut upload = Upload(command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        upload.0.stdin.as_mut().unwrap().write_all(first).unwrap();
        let length = || path.metadata().ok().map(|file| file.len());
        wait_until("the first part to be written", length, |length| *length == Some(first.len() as u64));
        upload
    }

    /// Writes the rest. Returns the program's complaint unless the file was acknowledged.
    pub fn finish(mut self, rest: &[u8]) -> Result<(), String> {
        let fed = self.0.stdin.take().unwrap().write_all(rest);
        wait_for("the upload to end", SOON, || self.0.try_wait().unwrap());
        let ended = self.0.wait_with_output().unwrap();
        if fed.is_ok() && ended.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&ended.stderr).into_owned()) }
    }
}
