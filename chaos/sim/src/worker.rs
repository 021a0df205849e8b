//! A worker offers capacity, executes leases against the buckets with random failures, and reports the results. It also
//! lists buckets for full syncs.

use crate::bucket::Put;
use crate::common::Common;
use crate::net::Group;
use crate::plant::{self, Fault};
use crate::trace::now_us;
use crate::upstream::{Connection, connect};
use farshore_types::{BlockKey, ClusterId, SessionInfo, SliceId};
use farshore_wire::v1::{
    Capacity, ClientFrame, Completion, Completions, Copied, Failure, Hello, Lease, ListedObject, Listing, Renew,
    client_frame::Frame as In, completion::Result as Done, hello::Kind, lease::Kind as Task, server_frame::Frame as Out,
};
use farshore_wire::{encode, header};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::time::Duration;

/// The number of leases that a worker executes at once.
const SLOTS: u32 = 4;
/// The same on a long link, where so few could not keep up with the writers.
const FAR_SLOTS: u32 = 32;
/// The number of objects on one page of a listing.
const PAGE: usize = 16;
/// The pause between two attempts to find the leader.
const PAUSE: Duration = Duration::from_millis(200);
/// A worker sends a message at least this often.
const RENEW: Duration = Duration::from_millis(1000);
/// The duration of a copy or deletion in microseconds. `STALL_US` applies to workers that are paused during it.
const WORK_US: (u64, u64) = (1_000, 40_000);
const STALL_US: (u64, u64) = (2_000_000, 12_000_000);

/// Runs a worker for a group until the world ends.
pub async fn run(common: Arc<Common>, group: Group, name: String) {
    let mut at = common.dice.below(8) as usize;
    while !common.is_over() {
        let places = common.net.places(group);
        let place = places[at % places.len()];
        if let Some(connection) = connect(&common.net, group.cluster, place).await {
            converse(&common, group, &name, connection).await;
        }
        at += 1;
        SimRuntime::sleep(PAUSE).await;
    }
}

fn frame(frame: In) -> ClientFrame {
    ClientFrame { frame: Some(frame) }
}

async fn converse(common: &Arc<Common>, Group { cluster: region, zone }: Group, name: &str, mut connection: Connection) {
    let info = SessionInfo { host: name.to_owned(), mount: String::new(), options: String::new(), bucket: None };
    let hello = Hello {
        header: Some(header(&zone.group_name(common.volume()), 0)),
        session: common.dice.id().to_vec().into(),
        kind: Kind::Worker.into(),
        machine: crate::common::NEWEST_VERSION,
        features: farshore_types::Features::SUPPORTED.0,
        info: encode(&info),
        ..Hello::default()
    };
    if connection.send.send(frame(In::Hello(hello))).await.is_err() {
        return;
    }
    let mut silent = 0;
    while !common.is_over() {
        match SimRuntime::timeout(RENEW, connection.receive.recv()).await {
            Ok(None) => return,
            Ok(Some(message)) => {
                silent = 0;
                match message.frame {
                    Some(Out::Welcome(_)) => {
                        let slots = if common.net.lines.detour_us() > 0 { FAR_SLOTS } else { SLOTS };
                        let offer = frame(In::Capacity(Capacity { slots, regions: vec![] }));
                        if connection.send.send(offer).await.is_err() {
                            return;
                        }
                    }
                    Some(Out::Leases(leases)) => {
                        for lease in leases.leases {
                            let (common, send) = (common.clone(), connection.send.clone());
                            drop(SimRuntime::spawn(async move {
                                for answer in execute(&common, region, lease).await {
                                    // If the connection has ended, the answer is lost and the lease expires.
                                    let _ = send.send(frame(answer)).await;
                                }
                            }));
                        }
                    }
                    Some(Out::Refused(_)) => return,
                    _ => {}
                }
            }
            Err(_) => {
                silent += 1;
                if silent > 30 || connection.send.send(frame(In::Renew(Renew::default()))).await.is_err() {
                    return;
                }
            }
        }
    }
}

async fn execute(common: &Arc<Common>, region: ClusterId, lease: Lease) -> Vec<In> {
    let stalled = common.is_faulty() && common.dice.chance(10);
    let (low, high) = if stalled { STALL_US } else { WORK_US };
    let mut work_us = common.dice.between(low, high);
    if lease.kind() == Task::Copy {
        check_resurrection(common, region, &lease);
        work_us += 2 * common.net.lines.detour_us();
    }
    SimRuntime::sleep(Duration::from_micros(work_us)).await;
    if lease.kind() == Task::List {
        return list(common, region, &lease);
    }
    let Some(block) = lease.block.map(|block| BlockKey { slice: SliceId(block.slice), index: block.index, size: block.size })
    else {
        return vec![];
    };
    let done = if common.buckets.is_down(region) {
        failed("target_unreachable")
    } else if lease.kind() == Task::Delete {
        common.oracle.deletes(region, block);
        common.buckets.delete(region, block, now_us());
        Done::Deleted(true)
    } else {
        copy(common, region, block, &lease)
    };
    common.trace.say(format!("worker {region} {:?} {block}: {}", lease.kind(), describe(&done)));
    if common.is_faulty() && common.dice.chance(30) {
        common.trace.say("  the answer is lost");
        return vec![];
    }
    vec![In::Completions(Completions { completions: vec![Completion { task: lease.task, result: Some(done) }] })]
}

fn failed(reason: &str) -> Done {
    Done::Failed(Failure { reason: reason.to_owned(), text: String::new() })
}

fn describe(done: &Done) -> String {
    match done {
        Done::Copied(copied) => format!("copied, {:08x}", copied.crc32c),
        Done::Identified(_) => "identified".to_owned(),
        Done::Absent(_) => "absent".to_owned(),
        Done::Deleted(_) => "deleted".to_owned(),
        Done::Failed(failure) => format!("failed, {}", failure.reason),
    }
}

fn copied(block: BlockKey, crc32c: u32, from: ClusterId) -> Done {
    Done::Copied(Copied { length: block.size, crc32c, from_region: u32::from(from.0) })
}

fn copy(common: &Common, region: ClusterId, block: BlockKey, lease: &Lease) -> Done {
    let believed = if plant::is(Fault::FalseEvidence) { common.oracle.checksum(block) } else { None };
    if let Some(crc) = believed.filter(|_| common.dice.chance(100)) {
        return copied(block, crc, region);
    }
    if let Some(there) = common.buckets.get(region, block).filter(|_| lease.head_first) {
        return copied(block, there.crc32c, region);
    }
    let faulty = common.is_faulty();
    if faulty && common.dice.chance(60) {
        return failed(if common.dice.chance(500) { "target_unreachable" } else { "throttled" });
    }
    for source in lease.source_regions.iter().map(|region| ClusterId(*region as u8)) {
        if !common.buckets.offers(source, block) || (faulty && common.dice.chance(60)) {
            continue;
        }
        let Some(object) = common.buckets.get(source, block) else { continue };
        if faulty && common.dice.chance(30) {
            // The bytes were corrupted on the way. A worker that does not notice offers false evidence (law 16).
            return copied(block, !object.crc32c, source);
        }
        return match common.buckets.put(region, block, object.crc32c) {
            Put::Done | Put::Same => copied(block, object.crc32c, source),
            Put::Conflict => failed("conflict"),
        };
    }
    // After a HEAD the worker reports that the object is absent. For the ledger this matters more than the reason why it
    // cannot be copied.
    if lease.head_first { Done::Absent(true) } else { failed("no_source") }
}

/// Checks that no deleted block is leased for a copy (law 17).
fn check_resurrection(common: &Common, region: ClusterId, lease: &Lease) {
    let Some(block) = &lease.block else { return };
    let block = BlockKey { slice: SliceId(block.slice), index: block.index, size: block.size };
    let deleted = common.buckets.lock().entry(region).or_default().deleted.get(&block).copied();
    if let Err(what) = crate::invariants::resurrection::check(deleted, now_us()) {
        common.trace.broken(format!("resurrection: {block} in region {region}: {what}"));
    }
}

/// Lists a bucket in pages. Some listings fail in the middle.
fn list(common: &Common, region: ClusterId, lease: &Lease) -> Vec<In> {
    let all = common.buckets.list(region, &lease.list_after);
    let objects: Vec<ListedObject> = all.into_iter().map(|(name, size)| ListedObject { name, size }).collect();
    let mut pages: Vec<Listing> = objects
        .chunks(PAGE)
        .map(|page| Listing { task: lease.task.clone(), objects: page.to_vec(), ..Listing::default() })
        .collect();
    match pages.last_mut() {
        Some(last) => last.last = true,
        None => pages.push(Listing { task: lease.task.clone(), last: true, ..Listing::default() }),
    }
    if common.is_faulty() && common.dice.chance(200) {
        pages.truncate(1 + common.dice.below(pages.len() as u64) as usize);
        if let Some(page) = pages.last_mut() {
            page.failed = "the listing broke".to_owned();
        }
    }
    common.trace.say(format!("worker {region} listed {} pages", pages.len()));
    pages.into_iter().map(In::Listing).collect()
}
