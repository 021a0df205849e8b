//! Bootstraps a deployment: creates clusters, marks buckets, formats volumes, and adds mirrors.
//!
//! Every step can be repeated and leaves alone what exists already. No step ever moves a primary (law 23).

use crate::Error;
use crate::caller::member_addresses;
use crate::deployment::Deployment;
use crate::deployment::record::Record;
use crate::deployment::storage::{
    bucket_error, check_owner, identity_of, open_bucket, open_juicefs, read_identity, taken_by_juicefs,
};
use crate::observe::{self};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_objects::BucketError;
use farshore_types::topology::{RegionSpec, Topology, VolumeSpec};
use farshore_types::zone::ZoneId;
use farshore_types::{BucketIdentity, ClusterId, Role, VolumeRecord};
use farshore_wire::admin::{AdminCall, Health, NewMember};
use farshore_wire::admin_client::AdminError;
use farshore_wire::view::LagView;
use std::time::Duration;

/// How long a step may take, for example until a new cluster has a leader.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(60);
const TRY_EVERY: Duration = Duration::from_millis(100);
/// How long one node may take; formatting waits for a majority's disks.
const CALL_DEADLINE: Duration = Duration::from_secs(5);

/// Runs all steps for these regions that are not done yet. Returns when their clusters are ready. For a region that has only a bucket, the
/// only step is to mark the bucket.
#[boxed]
pub async fn bootstrap(deployment: &Deployment, record: &mut Record, regions: &[&RegionSpec]) -> Result<(), Error> {
    for volume in deployment.topology.volumes() {
        let mut own: Vec<&RegionSpec> = regions.iter().copied().filter(|region| volume.uses(&region.name)).collect();
        // Only `apply` gives a running volume a further mirror.
        if record.is_changing() && !record.is_new_in(&volume.name, &volume.initial_primary) {
            own.retain(|region| !record.is_new_in(&volume.name, &region.name));
        }
        // One of several volumes waits until the region of its primary is started.
        let lacks_primary = own.iter().all(|region| region.name != volume.initial_primary);
        if own.is_empty() || (lacks_primary && record.is_new_in(&volume.name, &volume.initial_primary)) {
            continue;
        }
        bootstrap_volume(&deployment.for_volume(Some(&volume.name))?, record, &own).await?;
        for region in own {
            if record.set_bootstrapped(&volume.name, &region.name) {
                record.save(&deployment.dir)?;
            }
        }
    }
    Ok(())
}

/// `deployment` has only one volume.
async fn bootstrap_volume(deployment: &Deployment, record: &mut Record, regions: &[&RegionSpec]) -> Result<(), Error> {
    let (Deployment { topology, dir, .. }, volume) = (deployment, deployment.volume(None)?);
    let begins = |name: &str| regions.iter().any(|region| region.name == name);
    let clusters: Vec<&RegionSpec> = regions.iter().copied().filter(|region| !region.nodes.is_empty()).collect();
    let before = record.clone();
    let is_founded = |name: &str| before.is_founded(name) && !before.is_new_in(&volume.name, name);
    let count = deployment.applied_zones()?;
    for region in &clusters {
        initialize(deployment, region, is_founded(&region.name)).await?;
        crate::setup::zone_groups::form(deployment, &region.name, 1..count, is_founded(&region.name)).await?;
    }
    let volume_record = record_of(topology, record, &volume.name)?;
    for region in regions {
        // If an `apply` was interrupted, its repetition marks the new buckets.
        if record.is_new_in(&volume.name, &region.name) || (!record.is_marked(region) && !record.is_changing()) {
            mark_bucket(deployment, region, &volume.name, &identity_of(&volume_record, &region.name)).await?;
            record.set_marked(region);
            record.save(dir)?;
        }
    }
    // Once any cluster has begun, the volume exists, and any of them may be its primary.
    let is_new = begins(&volume.initial_primary) && !topology.clusters().any(|region| is_founded(&region.name));
    if is_new {
        format(deployment, volume, &volume_record).await?;
        // A node cannot cut one file out of an encrypted pack.
        if topology.packing(&volume.name).unwrap_or(volume.encryption.is_none()) {
            begin_packing(deployment, volume).await?;
        }
    }
    // A mirror that has begun once needs no answer from its primary.
    for mirror in &volume.mirrors {
        if begins(&mirror.region) && !is_founded(&mirror.region) {
            follow(deployment, &mirror.region, &volume_record).await?;
        }
    }
    if is_new && count > 1 {
        crate::setup::zones::add(deployment, count).await?;
    }
    for region in &clusters {
        ready(deployment, region).await?;
        crate::setup::zone_groups::await_ready(deployment, &region.name, if is_new { count } else { 1 }).await?;
    }
    // A primary may need the answers of clusters that begin only after it.
    if topology.clusters().all(|region| begins(&region.name) || is_founded(&region.name)) {
        for region in &clusters {
            serving(deployment, region).await?;
        }
    }
    Ok(())
}

/// The record that `format` writes, with the ids that were drawn for this deployment.
fn record_of(topology: &Topology, record: &Record, volume: &str) -> Result<VolumeRecord, Error> {
    let damaged = || Error::failed(format!("world.json has no ids for volume {volume:?}"), "begin anew in another --dir");
    let (uuid, buckets) = record.ids(volume).ok_or_else(damaged)?;
    if let Some(region) = topology.regions().iter().find(|region| !buckets.contains_key(region.name.as_str())) {
        return Err(Error::failed(
            format!("world.json has no bucket id for region {:?}", region.name),
            "begin anew in another --dir",
        ));
    }
    topology.record(volume, uuid, |region| buckets[region.name.as_str()]).ok_or_else(damaged)
}

/// The node that creates a volume's cluster, and so becomes its first leader. Volumes and zones take turns, because a leader has the most work.
fn founder<'a>(declared: &Topology, group: &str, addresses: &'a [String]) -> &'a String {
    let (volume, zone) = ZoneId::of_group(group);
    let position = declared.volumes().iter().position(|spec| spec.name == volume).unwrap_or(0);
    addresses.iter().cycle().nth(position + usize::from(zone.0)).expect("a cluster has nodes")
}

/// Creates the cluster from the region's nodes, and waits for a leader. Refuses to create a cluster a second time: if all its
/// nodes are new, the old ones have the metadata.
pub async fn initialize(deployment: &Deployment, region: &RegionSpec, founded: bool) -> Result<(), Error> {
    let caller = &deployment.caller(CALL_DEADLINE)?;
    let (client, addresses, members) = (caller.client(), crate::caller::addresses(region), member_addresses(region));
    // It parses the whole topology, so it is called only for a cluster that is still to be made.
    let find_founder = || -> Result<String, Error> {
        let declared = Record::load(&deployment.dir)?.map(|record| record.declared(&deployment.dir)).transpose()?;
        Ok(founder(declared.as_ref().unwrap_or(&deployment.topology), &deployment.group_name()?, &addresses).clone())
    };
    let what = format!("the cluster of {} to form", deployment.place(region));
    retry(deployment, &what, || async {
        let health = client.health_of_all(&addresses).await;
        let standby = client.health_of_all(if founded { &members[addresses.len()..] } else { &[] }).await;
        if health.iter().chain(&standby).flatten().any(|health| health.initialized) {
            return caller.leader_health(region).await.map(|_| Ok(()));
        }
        // All nodes must answer, because the cluster needs the id that each has drawn.
        let health = health.into_iter().collect::<Result<Vec<Health>, _>>()?;
        let first = match find_founder() {
            Ok(first) => first,
            Err(error) => return Ok(Err(error)),
        };
        if founded {
            let message =
                "it was made before, and none of these nodes belongs to it: bring its own nodes or their directories back";
            return Err(AdminError::Failed { address: first.clone(), message: message.to_owned() });
        }
        if let Some(other) =
            health.iter().find(|node| node.region != region.name || Some(ClusterId(node.cluster)) != region.cluster)
        {
            let message = format!("{} has started on another topology: give it this one, and an empty directory", other.name);
            return Err(AdminError::Failed { address: first.clone(), message });
        }
        let members = health.into_iter().zip(&addresses);
        let members = members.map(|(health, address)| NewMember { id: health.node, name: health.name, address: address.clone() });
        client.call(&first, &AdminCall::Initialize { members: members.collect() }).await?;
        caller.leader_health(region).await.map(|_| Ok(()))
    })
    .await?
}

/// Gives the region's bucket this identity object (law 12). Refuses a bucket that belongs to somebody else.
pub async fn mark_bucket(
    deployment: &Deployment,
    region: &RegionSpec,
    volume: &str,
    identity: &BucketIdentity,
) -> Result<(), Error> {
    let Deployment { topology, dir, context, .. } = deployment;
    let bucket = open_bucket(dir, topology, region).await?;
    let object = BucketIdentity::object_of(volume);
    let bytes = Bytes::from(serde_json::to_vec(identity).expect("plain data always serialises"));
    let juicefs = open_juicefs(dir, topology, region).await?;
    let mark = async || {
        // The embedded server is known to keep conditions.
        if region.bucket.embedded.is_none() {
            farshore_objects::check_conditions(&bucket, &crate::doctor::new_probe(volume)).await?;
        }
        if let Some(refusal) = taken_by_juicefs(&juicefs, region, volume).await? {
            return Ok(Err(refusal));
        }
        match bucket.put_new(&object, bytes.clone(), crc32c::crc32c(&bytes)).await {
            Err(BucketError::Conflict { .. }) => {}
            put => return put.map(|_| Ok(())),
        }
        let found = read_identity(&*bucket, region, volume).await?;
        match found.map_or(Ok(()), |found| check_owner(topology, region, volume, Some(identity.volume), &found)) {
            Ok(()) => bucket.put_replace(&object, bytes.clone()).await.map(Ok),
            refused => Ok(refused),
        }
    };
    let wait = context.wait_for_answer(format!("the bucket of {}", region.name), STEP_MAX);
    loop {
        match wait.attempt(mark()).await? {
            Err(error) if error.is_transient() => {
                wait.pause(&error, TRY_EVERY).await.map_err(|_| bucket_error(region, &error))?;
            }
            marked => return marked.map_err(|error| bucket_error(region, &error))?,
        }
    }
}

/// Writes the first entry of the volume. Leaves a cluster alone that already has one (law 23).
#[boxed]
pub async fn format(deployment: &Deployment, volume: &VolumeSpec, record: &VolumeRecord) -> Result<(), Error> {
    let (caller, topology) = (&deployment.caller(CALL_DEADLINE)?, &deployment.topology);
    let primary = topology.region(&volume.initial_primary).expect("the topology was checked");
    let what = format!("volume {} to be formatted", volume.name);
    if retry(deployment, &what, || caller.leader_health(primary)).await?.formatted {
        return Ok(());
    }
    let call = match (record.encrypted, deployment.keyring.clone()) {
        (true, Some(keyring)) => AdminCall::FormatEncrypted { volume: record.clone(), keyring },
        (true, None) => {
            AdminCall::FormatEncrypted { volume: record.clone(), keyring: deployment.needed_key(&volume.name)?.new_keyring()? }
        }
        (false, _) => AdminCall::Format { volume: record.clone() },
    };
    retry(deployment, &what, || async {
        if caller.leader_health(primary).await?.formatted {
            return Ok(());
        }
        caller.ask(primary, &call).await.map(drop)
    })
    .await
}

/// A new volume has no clients that this could shut out.
async fn begin_packing(deployment: &Deployment, volume: &VolumeSpec) -> Result<(), Error> {
    let (caller, primary) = (deployment.caller(CALL_DEADLINE)?, deployment.region(&volume.initial_primary)?);
    let (what, call) = (format!("volume {} to pack small files", volume.name), AdminCall::Packing { set: Some(true) });
    retry(deployment, &what, || caller.ask(primary, &call)).await.map(drop)
}

/// Makes the mirror follow the volume, and adds it to the present primary's roster, so that deletions wait for it (law 14).
#[boxed]
pub async fn follow(deployment: &Deployment, region: &str, record: &VolumeRecord) -> Result<(), Error> {
    let (caller, topology) = (&deployment.caller(CALL_DEADLINE)?, &deployment.topology);
    let mirror = topology.region(region).expect("the topology was checked");
    let call = AdminCall::RosterAdd { cluster: mirror.cluster.expect("a mirror has nodes").0 };
    retry(deployment, &format!("{region} to follow volume {}", record.name), || async {
        let health = caller.leader_health(mirror).await?;
        if health.role == Role::Mirror || health.formatted {
            return Ok(());
        }
        caller.ask(mirror, &AdminCall::Follow { volume: record.clone() }).await.map(drop)
    })
    .await?;
    // Another cluster than the initial primary may keep the roster now.
    retry(deployment, &format!("the primary to add {region} to the roster"), || caller.ask_primary(&call)).await.map(drop)
}

#[boxed]
pub async fn ready(deployment: &Deployment, region: &RegionSpec) -> Result<(), Error> {
    let caller = &deployment.caller(CALL_DEADLINE)?;
    retry(deployment, &format!("{} to serve", deployment.place(region)), || async {
        let health = caller.leader_health(region).await?;
        check_not_halted(&health)?;
        if health.ready {
            return Ok(());
        }
        let detail = format!("its leader {} is not ready yet", health.name);
        Err(AdminError::NoLeader { asked: caller.addresses(region).join(", "), detail })
    })
    .await
}

/// Waits until a cluster that takes itself for the primary serves, or has learned that it was replaced (law 19).
async fn serving(deployment: &Deployment, region: &RegionSpec) -> Result<(), Error> {
    let caller = &deployment.caller(CALL_DEADLINE)?;
    retry(deployment, &format!("{} to serve", region.name), || async {
        check_not_halted(&caller.leader_health(region).await?)?;
        let view: LagView = caller.ask(region, &AdminCall::Lag).await?.try_into()?;
        let closed = view.regions.into_iter().find_map(|line| {
            let copy = line.copy.map(|leader| format!("a copy of its cluster runs, led by {leader}: see runbooks/older-copy.md"));
            line.closed.map(|why| copy.unwrap_or(why))
        });
        closed.map_or(Ok(()), |message| Err(AdminError::NotYet { address: String::new(), message }))
    })
    .await
}

fn check_not_halted(leader: &Health) -> Result<(), AdminError> {
    observe::halt(leader)
        .map_or(Ok(()), |notice| Err(AdminError::Failed { address: leader.name.clone(), message: notice.clone() }))
}

/// Repeats a step while it may still succeed, usually for a minute. `what` completes "waiting for".
pub(crate) async fn retry<T, F: Future<Output = Result<T, AdminError>>>(
    deployment: &Deployment,
    what: &str,
    step: impl Fn() -> F,
) -> Result<T, Error> {
    let fix = "see `farshore status` and the logs in the deployment's directory, then repeat the command";
    deployment.context.wait_for_answer(what, STEP_MAX).retry(step).await.map_err(|error| match error.is_transient() {
        true => Error::timed_out(error.to_string(), fix),
        false => Error::refused(format!("cannot get {what}: {error}"), fix),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;
    use crate::{Directory, fake_nodes};
    use farshore_objects::conformance::faults::{body_length, read_head};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const THIRD_REGION: &str = r#"
[region.ap-south]
nodes = [{ name = "aps-a", listen = "127.0.0.1:7451" }]
bucket = { url = "embedded://ap-south", listen = "127.0.0.1:7461" }
"#;

    /// Marks the bucket of `us-east`, which is declared as `bucket`.
    async fn marked(dir: &std::path::Path, bucket: &str, volume: &VolumeRecord) -> Result<(), Error> {
        let embedded = "bucket = { url = \"embedded://us-east\", listen = \"127.0.0.1:7421\" }";
        let topology = Topology::parse(&DEFAULT_TOPOLOGY.replace(embedded, bucket), "topology.toml").unwrap();
        let identity = identity_of(volume, "us-east");
        let deployment = Deployment::new(topology, Directory::new(dir), None);
        mark_bucket(&deployment, deployment.region("us-east").unwrap(), "demo", &identity).await
    }

    #[tokio::test]
    async fn law_12_a_directory_is_marked_for_one_volume() {
        let temp = tempfile::tempdir().unwrap();
        let bucket = format!("bucket = {{ url = \"file://{}/blocks\" }}", temp.path().display());
        let ours = VolumeRecord::sample("demo", &["us-east", "eu-west"]);
        marked(temp.path(), &bucket, &ours).await.unwrap();
        marked(temp.path(), &bucket, &ours).await.unwrap();
        assert_eq!(std::fs::read_dir(temp.path().join("blocks/demo")).unwrap().count(), 1, "nothing but the identity stays");
        let theirs = VolumeRecord { uuid: farshore_types::Uuid([8; 16]), ..ours };
        let error = marked(temp.path(), &bucket, &theirs).await.unwrap_err();
        assert!(error.what.contains("another volume") && error.fix.contains("remove all objects below `demo/`"), "{error}");
    }

    /// Answers that there is no object, and that everything was stored.
    async fn careless(listener: tokio::net::TcpListener) {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let head = read_head(&mut stream).await.unwrap();
                stream.read_exact(&mut vec![0; body_length(&head)]).await.unwrap();
                let status = if head.starts_with(b"HEAD") { "404 Not Found" } else { "200 OK" };
                let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
            });
        }
    }

    #[tokio::test]
    async fn law_16_a_service_that_lets_two_writers_create_one_object_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let keys = temp.path().join("keys");
        std::fs::write(&keys, "access_key=a\nsecret_key=b\n").unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, keys) = (listener.local_addr().unwrap(), keys.display());
        tokio::spawn(careless(listener));
        let bucket = format!("bucket = {{ url = \"s3+http://{address}/mine\", credentials = {{ file = \"{keys}\" }} }}");
        let error = marked(temp.path(), &bucket, &VolumeRecord::sample("demo", &["us-east", "eu-west"])).await.unwrap_err();
        assert!(error.what.contains("us-east") && error.what.contains("If-None-Match"), "{error}");
    }

    #[tokio::test]
    async fn law_14_a_late_mirror_gets_on_the_roster_of_the_present_primary() {
        let text = DEFAULT_TOPOLOGY.replace("mirrors = {", "mirrors = { ap-south = {},") + THIRD_REGION;
        let declared = Topology::parse(&text, "topology.toml").unwrap();
        assert_eq!(declared.volumes()[0].initial_primary, "us-east", "which is a mirror now");
        let (topology, calls) = fake_nodes::start(&declared, |_| (2, "eu-west")).await;
        let deployment = Deployment::new(topology, Directory::new("unused"), None).with_identity(fake_nodes::operator());
        let record = VolumeRecord::sample("demo", &["us-east", "eu-west", "ap-south"]);
        follow(&deployment, "ap-south", &record).await.unwrap();
        let cluster = deployment.topology.region("ap-south").unwrap().cluster.unwrap().0;
        assert_eq!(*calls.lock().unwrap(), [("eu-west".to_owned(), AdminCall::RosterAdd { cluster })]);
    }

    #[test]
    fn the_nodes_take_turns_in_founding_volumes() {
        let more = ["b", "a"].map(|name| format!("[volume.{name}]\ninitial_primary = \"us-east\"\n")).concat();
        let declared = Topology::parse(&format!("{}{more}", crate::deployment::DEFAULT_TOPOLOGY), "t").unwrap();
        let addresses = ["one".to_owned(), "two".to_owned()];
        assert_eq!(["demo", "b", "a"].map(|volume| founder(&declared, volume, &addresses).as_str()), ["one", "two", "one"]);
    }
}
