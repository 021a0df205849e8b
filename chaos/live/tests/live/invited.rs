//! The deployment that the README's commands make, under the names of the runbooks: three hosts in `us-east` and one in `eu-west`, 80 ms
//! apart. The hosts `office` and `branch` have the regions' buckets and clients. The runbooks' drills and the mixed run use it.

use crate::first_hour::{README, json};
use crate::hosts::serve;
use farshore_live::hosts::HostSpec;
use farshore_live::machines::Machines;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, pages, wait_for};
use farshore_types::Locked;
use futures::channel::oneshot;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;
use tokio::task::AbortHandle;

/// `use-d` and `use-e` have no node until they are invited.
pub const HOSTS: [HostSpec; 8] = [
    ("office", PRIMARY, "10.1.0.20:9000 10.1.0.20:9001"),
    ("branch", MIRROR, "10.2.0.20:9000"),
    ("use-a", PRIMARY, "10.1.0.11:7411"),
    ("use-b", PRIMARY, "10.1.0.12:7411"),
    ("use-c", PRIMARY, "10.1.0.13:7411"),
    ("use-d", PRIMARY, "10.1.0.14:7411"),
    ("use-e", PRIMARY, "10.1.0.15:7411"),
    ("euw-a", MIRROR, "10.2.0.11:7411"),
];
const FAR: LineSpec = LineSpec { bytes_per_second: None, delay: Duration::from_millis(40) };
const NAMES: [(&str, &str); 6] = [
    ("format files", "format files --primary us-east --node use-a"),
    ("files", "demo"),
    ("main-2", "use-b"),
    ("main-3", "use-c"),
    ("europe-1", "euw-a"),
    ("europe", MIRROR),
];

/// A block of the README, with these names.
pub fn from_readme(mark: &str) -> String {
    NAMES.iter().fold(pages::blocks(README, mark), |text, (from, to)| text.replace(from, to))
}

/// The host with a region's bucket and clients.
pub fn client_in(region: &str) -> &'static str {
    if region == PRIMARY { "office" } else { "branch" }
}

/// The hosts for the nodes of a region.
pub fn hosts_in(region: &str) -> impl Iterator<Item = &'static str> {
    HOSTS[2..].iter().filter(move |host| host.1 == region).map(|host| host.0)
}

pub struct Invited {
    pub machines: Machines,
    /// By region: what ends its bucket's server, and that server's task.
    buckets: Mutex<BTreeMap<String, (oneshot::Sender<()>, AbortHandle)>>,
}

impl Invited {
    pub fn found() -> Invited {
        let deployment = Invited { machines: Machines::start(&HOSTS, FAR), buckets: Mutex::default() };
        let variables = [PRIMARY, MIRROR].map(|region| deployment.start_bucket(region)).concat();
        deployment.machines.run("use-a", &(variables + &from_readme("first hour")));
        deployment
    }

    /// Mounts the volume on a client by the README's line, with further options.
    pub fn mount(&self, client: &str, options: &str) -> PathBuf {
        self.machines.run(client, &format!("{} {options}", from_readme("first hour's mount").trim_end()));
        self.mounted(client)
    }

    /// Where the test sees a client's mount. It changes with each boot.
    pub fn mounted(&self, client: &str) -> PathBuf {
        self.machines.path(client, "mnt/demo")
    }

    /// Returns the variables by which the README names the bucket.
    pub fn start_bucket(&self, region: &str) -> String {
        let (end, ended) = oneshot::channel();
        let place = if region == PRIMARY { ("FIRST", "10.1.0.20:9000") } else { ("SECOND", "10.2.0.20:9000") };
        let (variables, task) = serve(&self.machines.hosts, (client_in(region), "bucket"), place, async { _ = ended.await });
        self.buckets.locked().insert(region.to_owned(), (end, task));
        variables
    }

    pub fn stop_bucket(&self, region: &str) {
        let (_, task) = self.buckets.locked().remove(region).expect("the bucket runs");
        wait_for("the bucket's server to end", SOON, || task.is_finished().then_some(()));
    }

    pub fn bucket_dir(&self, region: &str) -> PathBuf {
        self.machines.hosts.dir(client_in(region)).join("bucket")
    }

    pub fn kill_region(&self, region: &str) {
        hosts_in(region).for_each(|host| self.machines.power_off(host));
        self.stop_bucket(region);
    }

    pub fn start_region(&self, region: &str) {
        self.start_bucket(region);
        hosts_in(region).for_each(|host| self.machines.boot(host));
    }

    /// Waits until the line of each region in `farshore lag` on this host meets a condition.
    pub fn wait_regions(&self, host: &str, what: &str, is: impl Fn(&Value) -> bool) {
        wait_for(what, 2 * SOON, || {
            let lag = json(&self.machines, host, "lag demo");
            lag["regions"].as_array().filter(|regions| regions.len() > 1 && regions.iter().all(&is)).map(drop)
        });
    }

    /// The index of the primary's last committed entry.
    pub fn committed(&self, host: &str) -> u64 {
        wait_for("the primary to answer", SOON, || json(&self.machines, host, "lag demo")["regions"][0]["committed"].as_u64())
    }

    /// Waits until every region can recover all that the primary has now.
    pub fn wait_recoverable(&self, host: &str) {
        let goal = self.committed(host);
        self.wait_regions(host, "every region to have everything", |region| region["recoverable"].as_u64() >= Some(goal));
    }
}
