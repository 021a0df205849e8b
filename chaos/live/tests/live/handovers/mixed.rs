//! All features in one life of a volume, in an order that a seed chooses: writes that are merged, backups and restores, tokens, pauses,
//! a region that comes and goes, switchovers and failovers. `FARSHORE_SEED` chooses another order.

use super::*;
use crate::keeping::{Beside, now, windows};
use farshore_live::{Random, fuse};
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;

const SECTIONS: &str =
    "[volume.demo.backup]\nevery = \"5s\"\nkeep = \"1d\"\nto = [\"us-east\", \"eu-west\"]\n[clients]\nsession_lease = \"5s\"\n";
const FILES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug)]
enum Step {
    Backup,
    Token,
    Guest,
    Switchover,
    /// Copies are paused, mounts merge, and the primary's region is killed. The other one is promoted at its metadata.
    FailoverAfterMerges,
    /// Copies are paused, a file is written and a token revoked. The other region is promoted at its data.
    FailoverAtData,
}

const STEPS: [Step; 8] = [
    Step::Backup,
    Step::Backup,
    Step::Token,
    Step::Guest,
    Step::Guest,
    Step::Switchover,
    Step::FailoverAfterMerges,
    Step::FailoverAtData,
];

type Files = BTreeMap<&'static str, Vec<u8>>;

struct Life<'a> {
    world: &'a World,
    random: Random,
    /// The primary's region, and the mirror's.
    regions: [&'static str; 2],
    files: Files,
    /// Moments that a backup has, with the files as they were then.
    moments: Vec<(String, Files)>,
    revoked: Vec<String>,
    has_guest: bool,
}

impl Life<'_> {
    fn run(&self, line: &str) -> Value {
        run(self.world, self.regions[0], line)
    }

    fn mount(&self, name: &str) -> Mount {
        let flags = &["--no-bgjob", "--cache-size", "0"];
        self.world.mount(MountSpec { name, region: None, flags, within: Some(15 * SOON) })
    }

    /// Overwrites, appends to and cuts the files. The last change of each leaves hidden bytes, which a merge frees.
    fn write(&mut self, mount: &Mount) {
        for name in FILES {
            let file = File::options().create(true).write(true).truncate(false).open(mount.join(name)).unwrap();
            let content = self.files.entry(name).or_default();
            for (at, length) in
                [(0, 6 * BLOCK), (6 * BLOCK, 100), (6 * BLOCK + 100, 100), (self.random.below(9000) as usize, 5000)]
            {
                let data = self.random.bytes(length);
                file.write_all_at(&data, at as u64).and_then(|()| file.sync_all()).unwrap();
                content.resize(content.len().max(at + length), 0);
                content[at..at + length].copy_from_slice(&data);
            }
            content.truncate(BLOCK + self.random.below(2 * BLOCK as u64) as usize);
            file.set_len(content.len() as u64).unwrap();
        }
    }

    fn wait_copied(&self) {
        let [primary, mirror] = self.regions;
        let goal = self.world.standing(primary).applied;
        wait_until("the mirror to have all data", || self.world.standing(mirror), |it| it.recoverable >= Some(goal));
    }

    fn revoke(&mut self, name: &str) -> impl FnOnce(&Life) + use<> {
        let id = self.run(&format!("token create demo --read-write --out {name}.token"))["id"].as_str().unwrap().to_owned();
        self.revoked.push(name.to_owned());
        move |life| drop(life.world.operate(life.regions[0], &format!("token revoke demo {id}")).done())
    }

    fn fail_over(&mut self, at: &str, during_the_pause: impl FnOnce(&mut Life)) {
        let ([from, to], world) = (self.regions, self.world);
        self.wait_copied();
        self.run(&format!("replication pause demo --target {to}"));
        during_the_pause(self);
        wait_follows(world, to, from);
        world.kill_region(from);
        self.regions = [to, from];
        let done = self.run(&format!("failover demo --to {to} --at {at} --confirm-dead {from}"));
        assert_eq!(paths(&done["absent"]), BTreeSet::new(), "{done}");
        self.check("alone");
        world.start_region(from);
        self.run(&format!("replication resume demo --target {to}"));
        self.run(&format!("failback demo --to {from} --stay-mirror"));
    }

    fn back_up(&mut self) {
        self.wait_copied();
        let (at, after) = now();
        let has_moment = || {
            put(self.world, self.regions[0], "tick");
            windows(self.world).iter().any(|(from, until)| *from < after && *until > after)
        };
        wait_until("the backup to have the moment", has_moment, |has| *has);
        self.moments.push((at, self.files.clone()));
    }

    /// Waits until a checkpoint of the present epoch is in the backup. Moments before that are not.
    fn wait_checkpoint(&self) {
        let since = now().1;
        let is_running = || {
            put(self.world, self.regions[0], "tick");
            windows(self.world).iter().any(|(_, until)| *until > since)
        };
        wait_until("the backup to run", is_running, |runs| *runs);
    }

    fn take(&mut self, step: Step, name: &str) {
        match step {
            Step::Backup => {
                self.wait_checkpoint();
                self.back_up();
            }
            Step::Token => self.revoke(name)(self),
            Step::Guest if self.has_guest => drop(self.run("replication disable --region guest")),
            Step::Guest => {
                let bucket = self.world.scratch(name);
                self.run(&format!(
                    "replication enable --region guest --bucket file://{} --workers-from us-east,eu-west",
                    bucket.display()
                ));
            }
            Step::Switchover => {
                self.regions.reverse();
                self.run(&format!("switchover demo --to {} --timeout 2m", self.regions[0]));
            }
            Step::FailoverAfterMerges => self.fail_over("metadata", |life| {
                let merger = mount_near(life.world, name);
                wait_until("a merge", || life.world.standing(life.regions[1]).blocks_behind, |owed| *owed > 0);
                merger.unmount();
            }),
            Step::FailoverAtData => {
                let revoke = self.revoke(name);
                self.fail_over("data", |life| {
                    put(life.world, life.regions[0], "lost");
                    revoke(life);
                });
                assert!(!self.world.operate(self.regions[0], "ls demo:/lost").status.success());
            }
        }
        self.has_guest ^= matches!(step, Step::Guest);
    }

    fn check(&self, when: &str) {
        let region = self.regions[0];
        for (name, content) in &self.files {
            assert!(self.world.operate(region, &format!("cat demo:/{name}")).done().stdout == *content, "{name} differs {when}");
        }
        for name in &self.revoked {
            let said = self.world.operate(region, &format!("ls demo:/ --token {name}.token")).stderr;
            assert!(said.contains("revoked"), "the token {name} is not refused {when}: {said}");
        }
    }
}

#[test]
fn law_32_nothing_is_lost_in_a_life_that_mixes_all_features() {
    fuse::require_fuse();
    let seed = std::env::var("FARSHORE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let world = World::start_with(SINGLE, SECTIONS);
    [PRIMARY, MIRROR].into_iter().for_each(|region| world.worker(region));
    let (files, moments, revoked) = Default::default();
    let mut life =
        Life { world: &world, random: Random::new(seed), regions: [PRIMARY, MIRROR], files, moments, revoked, has_guest: false };
    let mut steps = STEPS.to_vec();
    while !steps.is_empty() {
        let step = steps.swap_remove(life.random.below(steps.len() as u64) as usize);
        let name = format!("step-{}", steps.len());
        eprintln!("FARSHORE_SEED={seed}, {name}: {step:?}");
        let mount = life.mount(&format!("writer-{name}"));
        life.write(&mount);
        mount.unmount();
        life.take(step, &name);
        life.check(&format!("after {step:?}"));
    }
    for (number, (at, files)) in life.moments.iter().enumerate() {
        let name = format!("old{number}");
        let restored = Beside(&world, world.scratch("").join(&name));
        world.operate(life.regions[0], &format!("restore demo --at {at} --as {name}")).done();
        for (file, content) in files {
            assert!(restored.run(&format!("cat {name}:/{file}")).stdout == *content, "{file} differs at {at}");
        }
    }
}
