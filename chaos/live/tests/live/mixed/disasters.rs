//! What can happen to a deployment, each with the steps of its runbook. `region.rs` has those that begin a new epoch, and
//! `disks.rs` the flipped bits.

use super::client::{Door, shell};
use super::features::Feature::*;
use super::journal::Journal;
use super::run::{Run, Stage, read_tenants};
use super::{Event, disks, region};
use crate::handovers::wait_follows;
use farshore_live::wait_for;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use std::collections::BTreeSet;
use std::fs;

const MONTH: i64 = 30 * 24 * 3600;

pub const DISASTERS: &[Event] = &[
    Event::whole("region lost, at metadata", |run| region::lose(run, &["metadata"])).weight(6).disaster(),
    Event::whole("region lost, at data", |run| region::lose(run, &["data"])).weight(5).disaster(),
    Event::whole("region lost, at metadata and back", |run| region::lose(run, &["metadata", "data --force"]))
        .weight(3)
        .disaster(),
    Event::whole("two primaries", region::split).needs(&[Distant]).weight(3).disaster(),
    Event::whole("majority lost", region::lose_majority).needs(&[Close, ThreeNodes]).weight(4).disaster(),
    Event::under_load("sessions evicted", evict_sessions).disaster(),
    Event::under_load("node killed", kill_node).disaster(),
    Event::under_load("all servers killed", kill_servers).disaster(),
    Event::under_load("mirror away", kill_mirror).disaster(),
    Event::under_load("node's disk dead", kill_disk_of_node).needs(&[ThreeNodes]).disaster(),
    Event::under_load("bucket down", kill_bucket).disaster(),
    Event::under_load("link cut", cut_link).needs(&[Distant]).disaster(),
    Event::under_load("client killed", kill_client).weight(2).disaster(),
    Event::under_load("nodes' clocks jump", shift_clocks_of_nodes).weight(2).disaster(),
    Event::under_load("clients' clocks jump", shift_clocks_of_clients).disaster(),
    Event::whole("clients' disks dead", kill_disks_of_clients).disaster(),
    Event::whole("bucket emptied", empty_bucket).needs(&[Close]).disaster(),
    Event::whole("block lost everywhere", lose_block).weight(2).disaster(),
    Event::whole("flipped bit in a state", disks::flip_state).weight(2).disaster(),
    Event::whole("flipped bit in a log", disks::flip_log).weight(2).disaster(),
    Event::under_load("flipped bit in a block", disks::flip_block).disaster(),
    Event::under_load("mirror behind the log", disks::outrun_mirror).needs(&[Close]).weight(3).disaster(),
];

pub fn any_region(stage: &mut Stage) -> &'static str {
    if stage.chance(7) { stage.site.primary() } else { stage.site.mirror() }
}

fn kill_node(stage: &mut Stage) {
    let (site, region) = (stage.site, any_region(stage));
    site.world.kill_node(&stage.random.pick(&site.nodes(region)).0);
    stage.let_pass(500, 4000);
    site.start_all();
}

fn kill_servers(stage: &mut Stage) {
    stage.site.world.kill_all();
    stage.let_pass(500, 2000);
    stage.site.start_all();
}

fn kill_mirror(stage: &mut Stage) {
    stage.site.world.kill_region(stage.site.mirror());
    stage.let_pass(2000, 8000);
    stage.site.start_all();
}

/// The node gets an empty disk.
fn kill_disk_of_node(stage: &mut Stage) {
    let (site, region) = (stage.site, any_region(stage));
    let (name, pid) = stage.random.pick(&site.nodes(region)).clone();
    let directory = site.world.dir().join("nodes").join(&name);
    site.world.kill_disk(pid, &directory);
    stage.let_pass(2000, 5000);
    farshore_live::process::signal(pid, libc::SIGKILL);
    farshore_live::process::wait_gone(pid, SOON);
    fs::remove_dir_all(directory).unwrap();
    site.start_all();
}

fn kill_bucket(stage: &mut Stage) {
    let (site, region) = (stage.site, any_region(stage));
    site.world.kill_bucket(region);
    stage.let_pass(1000, 4000);
    if stage.chance(5) {
        site.run(&format!("config demo --bucket {region}={}", if region == PRIMARY { MIRROR } else { PRIMARY }));
        stage.let_pass(1000, 4000);
    }
    site.start_all();
    site.run(&format!("config demo --bucket {region}={region}"));
}

fn cut_link(stage: &mut Stage) {
    stage.site.world.line().cut();
    stage.let_pass(1000, 9000);
    stage.site.world.line().mend();
}

fn kill_client(stage: &mut Stage) {
    let region = any_region(stage);
    // Without their bucket, the clients of a region have data that only they know.
    if stage.chance(5) {
        stage.site.world.kill_bucket(region);
        stage.let_pass(1000, 3000);
    }
    stage.clients.iter().filter(|client| client.region == region).for_each(|client| stage.kill(client));
    stage.site.start_all();
}

fn evict_sessions(stage: &mut Stage) {
    let sessions = stage.site.json("session list demo");
    let of_tenants = sessions.as_array().unwrap().iter().filter(|session| stage.is_of_tenant(&session["pid"]));
    // A far mount's session is listed for both clusters.
    for id in of_tenants.map(|session| session["id"].as_str().unwrap()).collect::<BTreeSet<_>>() {
        stage.site.expect(&format!("session evict demo {id}"));
    }
    stage.let_pass(1000, 3000);
}

fn shift_clocks(stage: &mut Stage, processes: &[u32]) {
    let seconds = *stage.random.pick(&[MONTH, MONTH, -MONTH]);
    stage.site.tell(format_args!("the clocks are wrong by {seconds} s"));
    processes.iter().for_each(|pid| stage.site.world.shift_clock(*pid, seconds));
    stage.let_pass(3000, 7000);
    processes.iter().for_each(|pid| stage.site.world.shift_clock(*pid, 0));
    stage.let_pass(1000, 2000);
}

fn shift_clocks_of_nodes(stage: &mut Stage) {
    let region = any_region(stage);
    let nodes: Vec<u32> = stage.site.nodes(region).into_iter().map(|(_, pid)| pid).collect();
    shift_clocks(stage, &nodes);
}

fn shift_clocks_of_clients(stage: &mut Stage) {
    let clients: Vec<u32> = stage.clients.iter().filter_map(|client| client.pid()).collect();
    shift_clocks(stage, &clients);
}

/// No change may hang. A mount with write-back then loses what it has kept back since its last fsync, and nothing else is lost.
/// If it goes on without its journal, the loss is a gap in its changes, and the conflict directory must name each file of that gap.
fn kill_disks_of_clients(run: &mut Run) {
    run.under_load(|stage| {
        stage
            .clients
            .iter()
            .for_each(|client| client.pid().into_iter().for_each(|pid| stage.site.world.kill_disk(pid, &client.cache)));
        stage.let_pass(2000, 5000);
    });
    for tenant in &mut run.tenants {
        let Some(client) = tenant.client.as_mut().filter(|client| client.door == Door::WriteBack) else { continue };
        farshore_live::process::signal(client.pid().unwrap(), libc::SIGKILL);
        farshore_live::process::wait_gone(client.pid().unwrap(), SOON);
        fs::remove_dir_all(&client.cache).unwrap();
    }
    let list = run.collect_leftovers();
    let trees = read_tenants(&run.site.inspect().join("tenants"));
    for (tenant, found) in run.tenants.iter_mut().zip(trees) {
        if tenant.journal.explain(&found).is_empty() && tenant.journal.lacks_only(&list, &found) {
            run.site.tell(format_args!("{} has lost what is listed: {list}", tenant.name));
            tenant.journal = Journal::after(found);
        }
    }
    run.compare(Journal::durable);
}

fn empty_bucket(run: &mut Run) {
    let (site, [region, other]) = (&run.site, *run.random.pick(&[[PRIMARY, MIRROR], [MIRROR, PRIMARY]]));
    site.world.kill_bucket(region);
    fs::remove_dir_all(site.world.bucket_dir(region).join("demo")).unwrap();
    site.world.try_start_region(region);
    run.past.forget_listed_moments();
    run.under_load(|stage| {
        stage.site.run(&format!("config demo --bucket {region}={other}"));
        stage.site.run(&format!("apply --lost {region} --wait"));
        stage.site.run(&format!("config demo --bucket {region}={region}"));
    });
}

/// Every file that shows the block is named, and `recoverable` moves again once they are removed.
fn lose_block(run: &mut Run) {
    let (site, directory) = (&run.site, run.site.fresh("damaged"));
    site.run("replication pause demo");
    let before = site.world.blocks(site.primary());
    if site.has(Zones) {
        site.run(&format!("zone pin demo:/{directory} --to 2"));
    }
    shell(site.inspect().path(), &format!("mkdir -p {directory}; cd {directory}; echo text > first; cp first second")).unwrap();
    let info = site.json(&format!("info demo:/{directory}/first --blocks"));
    let block = info["blocks"][0]["block"].as_str().unwrap();
    let mut new = site.world.blocks(site.primary()).into_iter().filter(|(name, _)| !before.contains_key(name));
    fs::remove_file(new.find(|(name, _)| name.ends_with(block) || block.ends_with(name)).unwrap_or_else(|| panic!("{info}")).1)
        .unwrap();
    site.run("replication resume demo");

    let list = || site.run("replication status demo --limit 1000").text();
    let named = wait_for("the block to fail", SOON, || Some(list()).filter(|text| text.contains("no_source")));
    if let Some(name) = ["first", "second"].into_iter().find(|name| !named.contains(&format!("{directory}/{name}"))) {
        site.find(format_args!("{name} has lost its block, and is not named: {named}"));
    }
    site.run(&format!("rm -r demo:/{directory}"));
    wait_follows(&site.world, site.mirror(), site.primary());
    let listed = list();
    for path in listed.split_whitespace().filter(|word| word.starts_with("/.trash/")).collect::<BTreeSet<_>>() {
        site.run(&format!("rm demo:{path}"));
    }
    if !site.becomes_recoverable(SOON / 2) {
        site.find("`recoverable` stands still although the files with the lost block are removed");
        site.run("trash empty demo --yes");
        run.past.trashed = None;
    }
}
