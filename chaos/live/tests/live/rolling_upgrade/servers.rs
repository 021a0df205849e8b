//! Further old clients: a gateway, members of a cache group, and a mount that keeps changes back in the mirror's
//! region. They all run at `branch`, which keeps the old program.

use super::watch;
use crate::hosts::json;
use farshore_live::hosts::Hosts;
use farshore_live::load::{Load, write_durably};
use farshore_live::process::Running;
use farshore_live::world::SOON;
use farshore_live::{binary, fuse, wait_for};
use std::cell::Cell;
use std::fs::{self, File};
use std::path::Path;

const VOLUME: &str = "farshore://10.1.0.11:7411,10.2.0.11:7411/files";
const FLAGS: &str = "--token app.token --region europe";
const KEYS: &str = "FARSHORE_GATEWAY_ACCESS_KEY=tester FARSHORE_GATEWAY_SECRET_KEY=a-secret-of-the-tests";
/// Defines `s3 PORT PATH OPTION...`.
const S3: &str = r#"s3() {
    url=http://127.0.0.1:$1/files/$2; shift 2
    curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 --user tester:a-secret-of-the-tests -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$url" "$@"
}"#;
/// Puts objects and reads them back until one request fails. It pauses, because the load must leave the processors to the nodes.
const OBJECTS: &str = r#"number=0
until [ -e enough ]; do
    number=$((number + 1))
    s3 9100 objects/$number -X PUT --data-binary $number
    [ "$(s3 9100 objects/$number)" = $number ]
    echo $number >>acknowledged
    sleep 0.5
done"#;

pub struct Servers {
    _processes: Vec<Running>,
    _watchdogs: [fuse::Watchdog; 2],
    objects: Running,
    /// The id of a multipart upload with one part.
    upload: String,
    /// It writes through the mount `far`, which keeps changes back.
    kept_back: Load,
    /// The mount `far` holds its lock.
    locked: File,
    /// The number of files that were read through the cache group.
    shared: Cell<u32>,
}

/// Starts a verb that serves, and waits for the words by which it says so.
fn serve(hosts: &Hosts, name: &str, line: &str, words: &str) -> Running {
    let running = hosts.spawn("branch", name, &format!("exec env {KEYS} {line} {FLAGS} --cache-dir cache-{name}"));
    let log = hosts.dir("branch").join(format!("{name}.log"));
    wait_for(&format!("{name} to serve"), SOON, || fs::read_to_string(&log).unwrap().contains(words).then_some(()));
    running
}

fn member(hosts: &Hosts, name: &str, program: &str) -> Running {
    serve(hosts, name, &format!("{program} cache {VOLUME} --cache-group g"), "is cached here")
}

fn gateway(hosts: &Hosts, port: u16, program: &str) -> Running {
    serve(hosts, &format!("gateway-{port}"), &format!("{program} gateway {VOLUME} 127.0.0.1:{port} --no-bgjob"), "is served at")
}

fn mount(hosts: &Hosts, name: &str, program: &str, flags: &str) -> fuse::Watchdog {
    let line = format!("{program} mount {VOLUME} {name} {FLAGS} --cache-dir cache-{name} --no-bgjob --background {flags}");
    hosts.run("branch", &line);
    watch(&hosts.dir("branch").join(name))
}

fn reader(hosts: &Hosts, name: &str, program: &str) -> fuse::Watchdog {
    mount(hosts, name, program, "--read-only --cache-group g --no-sharing --cache-size 0")
}

fn s3(hosts: &Hosts, script: &str) -> String {
    hosts.run("branch", &format!("{S3}\n{script}"))
}

fn acknowledged(hosts: &Hosts) -> usize {
    fs::read_to_string(hosts.dir("branch").join("acknowledged")).unwrap_or_default().lines().count()
}

/// The number of reads that each member of the group has served.
fn served(hosts: &Hosts) -> Vec<u64> {
    let members = json(hosts, "office", "status")["cache_groups"][0]["members"].as_array().cloned().unwrap_or_default();
    members.iter().map(|member| ["hits", "misses"].iter().filter_map(|key| member["figures"][key].as_u64()).sum()).collect()
}

impl Servers {
    pub fn start(hosts: &Hosts) -> Servers {
        let processes =
            vec![member(hosts, "one", "farshore"), member(hosts, "two", "farshore"), gateway(hosts, 9100, "farshore")];
        let watchdogs = [mount(hosts, "far", "farshore", "--writeback"), reader(hosts, "reader", "farshore")];
        let far = hosts.dir("branch").join("far");
        fs::create_dir(far.join("kept-back")).unwrap();
        let locked = File::create_new(far.join("locked")).unwrap();
        locked.lock().unwrap();
        let upload = s3(hosts, r"s3 9100 'parted?uploads=' -X POST | sed 's/.*<UploadId>\([^<]*\).*/\1/'");
        s3(hosts, &format!("s3 9100 'parted?partNumber=1&uploadId={upload}' -X PUT --data-binary part"));
        let (objects, kept_back) =
            (hosts.spawn("branch", "objects", &format!("{S3}\n{OBJECTS}")), Load::slow(&far.join("kept-back")));
        let servers =
            Servers { _processes: processes, _watchdogs: watchdogs, objects, upload, kept_back, locked, shared: Cell::new(0) };
        servers.go_on(hosts);
        servers
    }

    /// Waits until each of them has done more work.
    pub fn go_on(&self, hosts: &Hosts) {
        let before = acknowledged(hosts);
        self.kept_back.wait_for_more(2, SOON);
        wait_for("the old gateway to store more objects", SOON, || (acknowledged(hosts) >= before + 2).then_some(()));
        self.read_from_members(hosts, "reader", 2);
    }

    /// Reads new files through a mount of the group, until each of so many members has served one.
    fn read_from_members(&self, hosts: &Hosts, reader: &str, members: usize) {
        let before = wait_for("the members to be listed", SOON, || Some(served(hosts)).filter(|served| served.len() == members));
        wait_for("each member to serve a block", 2 * SOON, || {
            let name = format!("shared-{}", self.shared.replace(self.shared.get() + 1));
            write_durably(&hosts.dir("office").join("near").join(&name), name.as_bytes()).unwrap();
            let path = hosts.dir("branch").join(reader).join(&name);
            wait_for("the reader to see the file", SOON, || path.metadata().ok().filter(|found| found.len() > 0));
            assert_eq!(fs::read_to_string(path).unwrap(), name);
            let now = served(hosts);
            (now.len() == members && now.iter().zip(&before).all(|(now, before)| now > before)).then_some(())
        });
    }

    /// Starts a client of today's program beside each kind of old one, and then ends the loads. Returns a check that a mount has all that
    /// they have written.
    pub fn meet_new_clients(mut self, hosts: &Hosts) -> impl Fn(&Path) + use<> {
        let today = fs::canonicalize(binary::farshore()).unwrap();
        let today = today.to_str().unwrap();
        let _processes = [member(hosts, "three", today), gateway(hosts, 9101, today)];
        let _watchdogs = [reader(hosts, "new-reader", today), mount(hosts, "new", today, "")];
        ["reader", "new-reader"].iter().for_each(|reader| self.read_from_members(hosts, reader, 3));

        let upload = format!("'parted?uploadId={}'", self.upload);
        let tag = s3(hosts, &format!(r"s3 9101 {upload} | sed 's/.*<ETag>\([^<]*\).*/\1/'"));
        let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{tag}</ETag></Part>");
        s3(hosts, &format!("s3 9101 {upload} --data-binary '<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>'"));
        assert_eq!(s3(hosts, "s3 9100 parted"), "part");

        assert_eq!(hosts.run("branch", "flock -n new/locked echo free || echo held"), "held\n");
        self.locked.unlock().unwrap();
        assert_eq!(hosts.run("branch", "flock -n new/locked echo free || echo held"), "free\n");
        drop(self.locked);

        // The new mount recalls what the old one keeps back.
        let written = self.kept_back.finish();
        written.assert_in(&hosts.dir("branch").join("new/kept-back"));
        hosts.run("branch", "touch enough");
        assert!(wait_for("the last object", SOON, || self.objects.0.try_wait().unwrap()).success(), "a request has failed");
        hosts.run("branch", "for point in far reader new new-reader; do farshore umount $point; done");
        let objects = acknowledged(hosts);
        move |mount| {
            written.assert_in(&mount.join("kept-back"));
            for number in 1..=objects {
                assert_eq!(fs::read_to_string(mount.join(format!("objects/{number}"))).unwrap(), number.to_string());
            }
        }
    }
}
