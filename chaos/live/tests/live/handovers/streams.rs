//! Mounts that write in a mirror's region: through a late or dead region, a cut link, switchovers and a failover.
//!
//! Shells hold all files, because these mounts wait for long, and a program that another scenario starts must not inherit such a file.

mod features;
mod leaders;
mod waits;

use super::*;
use crate::locks::{fails, run as sh};
use farshore_client::ConnectOptions;
use farshore_client::internal::Invalidation;
use farshore_live::{LineSpec, Shell, fuse};
use farshore_wire::parts::Part;
use std::time::Duration;

const IN_REGION: &str = "reads at: the region";
const AT_PRIMARY: &str = "reads at: the primary";
const SWITCHOVERS: usize = 10;
const SHORT_LEASE: &str = "[clients]\nsession_lease = \"10s\"\n";

/// Repeats `work` for as long as an outage lasts, which is longer than [`SHORT_LEASE`]. Returns the number of rounds.
/// `FARSHORE_OUTAGE_SECONDS=600` makes it longer.
fn during_outage(mut work: impl FnMut(usize)) -> usize {
    let seconds = farshore_live::from_env("FARSHORE_OUTAGE_SECONDS", 15);
    let (end, mut rounds) = (Instant::now() + Duration::from_secs(seconds), 0);
    while Instant::now() < end {
        work(rounds);
        rounds += 1;
        std::thread::sleep(Duration::from_secs(1));
    }
    rounds
}

/// A read-write mount that names its region, and a shell in it.
struct Site<'a> {
    shell: Shell,
    mount: Mount,
    world: &'a World,
    region: &'a str,
}

fn spec<'a>(name: &'a str, region: &'a str, flags: &'a [&'a str]) -> MountSpec<'a> {
    MountSpec { name, region: Some(region), flags, within: Some(15 * SOON) }
}

impl<'a> Site<'a> {
    fn new(world: &'a World, name: &str, region: &'a str, flags: &[&str]) -> Site<'a> {
        let mount = world.mount(spec(name, region, flags));
        Site { shell: Shell::start(mount.path()), mount, world, region }
    }

    fn run(&mut self, command: &str) -> String {
        sh(&mut self.shell, command)
    }

    fn fails(&mut self, command: &str) -> bool {
        fails(&mut self.shell, command)
    }

    /// What `farshore consistency` prints.
    fn consistency(&self, mode: &str) -> String {
        self.world.operate(self.region, &format!("consistency {} {mode}", self.mount.path().display())).done().text()
    }

    fn wait_reading(&self, source: &str) {
        wait_until(source, || self.consistency(""), |said| said.contains(source));
    }

    /// The mount's entry in `status`.
    fn session(&self) -> Value {
        let status = self.world.cli(&["status", "--json"]).json();
        let is_own = |session: &&Value| session["pid"] == self.mount.pid() && session["kind"] == "writer";
        status["sessions"].as_array().unwrap().iter().find(is_own).cloned().unwrap_or_default()
    }
}

#[test]
fn a_far_mount_goes_on_through_a_late_region_a_takeover_an_eviction_and_a_dead_region() {
    fuse::require_fuse();
    let world = World::start_with_faults(SINGLE);
    let (mut near, mut far) = (Site::new(&world, "near", PRIMARY, &[]), Site::new(&world, "far", MIRROR, &[]));
    far.wait_reading(IN_REGION);
    blocks_go_to_the_regions_bucket_first(&world, &mut near, &mut far);
    let token = run(&world, PRIMARY, "token create demo --read-write --subdir /team --out team.token");
    let mut team = Site::new(&world, "team", MIRROR, &["--token", "team.token", "--consistency", "region"]);
    assert_eq!(team.run("cat by-mount by-cp"), "one\ntwo");
    a_client_hears_only_of_the_changes_of_others(&world, &mut near);
    a_late_region_is_left_and_used_again(&world, &mut near, &mut far, &mut team);

    far.run("exec 3>> team/log 4< team/by-mount; flock 3");
    far.mount.take_over(&world, spec("far", MIRROR, &[]));
    far.wait_reading(IN_REGION);
    assert!(near.fails("flock -n team/log true") && team.fails("flock -n log true"));
    far.run("echo taken >&3; flock -u 3; exec 3>&-");
    assert_eq!(team.run("flock log tail -n 1 log"), "taken");

    let session = wait_until("the session", || far.session(), |session| session["id"].is_string());
    world.operate(PRIMARY, &format!("session evict demo {}", session["id"].as_str().unwrap())).done();
    wait_until("the next session", || far.session(), |next| next["id"].is_string() && next["id"] != session["id"]);
    far.wait_reading(IN_REGION);
    assert_eq!(far.run("cat <&4; echo evicted >> team/log"), "one", "a handle for reading outlives its session");

    world.operate(PRIMARY, &format!("token revoke demo {}", token["id"].as_str().unwrap())).done();
    team.run("while cat log; do sleep 0.1; done");
    world.kill_node("euw-a");
    assert_eq!(far.run("echo alone >> team/log; cat team/log"), "late\nown\nfar\ntaken\nevicted\nalone");
    far.wait_reading(AT_PRIMARY);
}

fn blocks_go_to_the_regions_bucket_first(world: &World, near: &mut Site<'_>, far: &mut Site<'_>) {
    world.operate(PRIMARY, "replication pause demo").done();
    far.run("mkdir team; echo one > team/by-mount");
    std::fs::write(world.scratch("sources").join("two"), "two\n").unwrap();
    world.operate(MIRROR, "cp sources/two demo:/team/by-cp --region eu-west").done();
    assert_eq!([PRIMARY, MIRROR].map(|region| world.blocks(region).len()), [0, 2]);
    assert_eq!(near.run("cat team/by-mount team/by-cp"), "one\ntwo");
    world.operate(PRIMARY, "replication resume demo").done();
    wait_until("the copies into the primary's bucket", || world.blocks(PRIMARY).len(), |count| *count == 2);
}

/// The region applies the client's changes like all others, and must know whose they are (law 29).
fn a_client_hears_only_of_the_changes_of_others(world: &World, near: &mut Site<'_>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let options = ConnectOptions::new().region(MIRROR).background_jobs(false).metadata_cache(1000);
    let fs = runtime.block_on(options.connect("demo", world.scratch("").join("team.token"))).unwrap();
    let volume = fs.volume();
    assert_eq!(volume.metadata_cache(), 1000);
    runtime.block_on(fs.write("/own", "first")).unwrap();
    let [own, marker] = ["own", "by-cp"].map(|name| runtime.block_on(volume.lookup(Ino::ROOT, name.as_bytes())).unwrap().ino);
    let is_in_region = || volume.reading().unwrap().source == farshore_client::internal::streams::Source::Region;
    // A change of the source drops all caches instead, and the round is repeated then.
    let heard = wait_for("a round without a reset", SOON, || {
        let invalidations = is_in_region().then(|| volume.subscribe())?;
        runtime.block_on(fs.read("/by-cp")).unwrap();
        runtime.block_on(fs.write("/own", "next")).unwrap();
        near.run("touch team/by-cp");
        let mut heard = vec![];
        wait_for("the other client's change", SOON, || {
            heard.extend(std::iter::from_fn(|| invalidations.try_next()));
            heard.iter().any(|item| [Invalidation::Inode(marker), Invalidation::Reset].contains(item)).then_some(())
        });
        (!heard.contains(&Invalidation::Reset)).then_some(heard)
    });
    assert!(!heard.contains(&Invalidation::Inode(own)), "{heard:?}");
    runtime.block_on(fs.shutdown()).unwrap();
}

fn a_late_region_is_left_and_used_again(world: &World, near: &mut Site<'_>, far: &mut Site<'_>, team: &mut Site<'_>) {
    world.stop_part("euw-a", Part::Tailer, true);
    far.wait_reading(AT_PRIMARY);
    let says_so = |session: &Value| session["trouble"].as_str().is_some_and(|trouble| trouble.contains("reads at the primary"));
    wait_until("status to say so", || far.session(), says_so);
    near.run("echo late > team/log");
    assert_eq!(far.run("cat team/log"), "late");
    assert!(team.fails("cat log") || team.consistency("").contains(AT_PRIMARY), "the region does not have this file");
    assert_eq!(team.run("mkdir made; echo own >> log; cat log"), "late\nown", "after a change it reads at the primary");
    far.run("echo far >> team/log");

    world.stop_part("euw-a", Part::Tailer, false);
    [&*team, &*far].into_iter().for_each(|site| site.wait_reading(IN_REGION));
    wait_until("status to say nothing", || far.session(), |session| session["id"].is_string() && !says_so(session));
    assert_eq!(far.run("cat team/log"), "late\nown\nfar");
}

#[test]
fn close_to_open_holds_over_a_long_link_and_the_consistency_region_reads_on_when_it_is_cut() {
    fuse::require_fuse();
    let world = World::start_apart(SINGLE, LineSpec { delay: Duration::from_millis(40), ..LineSpec::default() });
    let (mut near, mut far) = (Site::new(&world, "near", PRIMARY, &[]), Site::new(&world, "far", MIRROR, &[]));
    far.wait_reading(IN_REGION);
    far.run("mkdir own");
    for round in 0..3 {
        assert!(far.fails(&format!("cat own/new-{round}")));
        near.run(&format!("echo near {round} > own/new-{round}; echo near {round} > file"));
        assert_eq!(far.run(&format!("cat file own/new-{round}")), format!("near {round}\nnear {round}"));
        assert_eq!(far.run(&format!("echo far {round} > file; cat file")), format!("far {round}"));
        assert_eq!(near.run("cat file"), format!("far {round}"));
    }
    // The primary reports this append before the region has it, because the far mount has created the file.
    far.run("exec 3<> grows");
    near.run("echo appended >> grows");
    far.run("until read -r line <&3; do sleep 0.01; done; test $line = appended; exec 3>&-");

    near.run("echo unread > open; echo copied > closed");
    world.wait_recoverable();
    far.wait_reading(IN_REGION);
    far.run("exec 4< open");
    world.line().cut();
    far.run("while timeout 3 cat closed; do sleep 0.1; done");
    assert_eq!(far.run("cat <&4"), "unread", "an open file is read on");
    assert_eq!(far.consistency("region"), format!("consistency: region\n{IN_REGION}\n"));
    far.run("{ mkdir own/made && echo far >> own/log; } > /dev/null 2>&1 &");
    assert_eq!(far.run("cat closed; ls"), "copied\nclosed\nfile\ngrows\nopen\nown");
    let mut new = Site::new(&world, "new", MIRROR, &["--consistency", "region"]);
    assert_eq!(new.run("cat closed"), "copied");
    near.run("test ! -e own/made && echo near >> own/log");

    world.line().mend();
    far.run("wait $!");
    new.run("echo new >> own/log");
    assert!(far.consistency("close-to-open").starts_with("consistency: close-to-open"));
    assert_eq!([&mut near, &mut far].map(|site| site.run("cat own/log")), ["near\nfar\nnew"; 2]);
}

/// Holds an unlinked and a locked file open, and works in the background until the file `stop` exists.
fn begin_load(site: &mut Site<'_>, results: &Path) {
    let (me, results) = (site.region, results.display());
    site.run(&format!("echo {me} > gone-{me}; exec 3< gone-{me} 4> locked-{me}; rm gone-{me}; flock 4"));
    let count = "flock counter sh -c 'n=$(cat counter); echo $((n + 1)) > counter'";
    let replace = format!("echo $n > {me}.new; mv {me}.new {me}; test $(cat {me}) = $n");
    let rounds = format!("n=0; until test -e stop; do n=$((n + 1)); {count}; {replace}; sleep 0.4; done; echo $n");
    site.run(&format!("( set -e; {rounds} ) > {results}/{me} 2>&1 &"));
}

/// Checks that no call of the load has failed, and that the counter has lost no round and has none twice.
fn end_load(sites: &mut [Site<'_>; 2], results: &Path) {
    sites[0].run("touch stop");
    let rounds = sites.each_mut().map(|site| {
        let said = site.run(&format!("wait; exec 3<&- 4>&-; cat {}/{}", results.display(), site.region));
        said.parse::<u64>().unwrap_or_else(|_| panic!("the load in {} has failed: {said}", site.region))
    });
    assert!(rounds.iter().all(|rounds| *rounds > 0));
    assert_eq!(sites[1].run("cat counter"), rounds.iter().sum::<u64>().to_string());
}

#[test]
fn law_21_mounts_of_both_regions_work_through_ten_switchovers_and_see_no_lost_history_after_a_failover() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (results, mut sites) = (world.scratch("results"), [PRIMARY, MIRROR].map(|region| Site::new(&world, region, region, &[])));
    sites[0].run("echo 0 > counter");
    sites.iter_mut().for_each(|site| begin_load(site, &results));
    for round in 0..SWITCHOVERS {
        let (from, to) = (round % 2, 1 - round % 2);
        run(&world, sites[to].region, &format!("switchover demo --to {} --timeout 2m", sites[to].region));
        sites[to].wait_reading(AT_PRIMARY);
        sites[from].wait_reading(IN_REGION);
        for (own, other) in [(from, to), (to, from)] {
            let (me, other) = (sites[own].region, sites[other].region);
            assert_eq!(sites[own].run(&format!("echo {round} >&4; cat /dev/fd/3")), me);
            assert_eq!(sites[own].run(&format!("flock -n -E 9 locked-{other} true; echo $?")), "9");
        }
    }
    end_load(&mut sites, &results);
    assert_eq!(sites[1].run("wc -l < locked-us-east"), SWITCHOVERS.to_string());

    world.operate(PRIMARY, "wait demo --region eu-west --data --timeout 1m").done();
    world.operate(PRIMARY, "replication pause demo").done();
    sites[0].run("echo lost > lost; mkdir later");
    assert_eq!(sites[1].run("ls -d later; cat lost"), "later\nlost");
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    for site in &mut sites {
        site.run(&format!("until mkdir -p after-{}; do sleep 0.1; done", site.region));
        assert!(site.fails("ls | grep later") && site.fails("grep lost lost"), "{} shows the lost history", site.region);
    }
}
