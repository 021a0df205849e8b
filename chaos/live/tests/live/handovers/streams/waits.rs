//! Who waits for the other region over a round trip of 80 ms, as the metrics count it (law 34).
//!
//! On a busy machine a promise may expire, or a mount may turn to the primary. So a step that counts on a promise is repeated in a new
//! directory until it has the counts of an undisturbed run. What programs read must be right in every attempt.

use super::*;
use crate::console::{address, scrape};
use farshore_client::fs::Caller;

/// Opens 20 files and tries 20 missing names, like a compiler in the present directory. Prints the number of lines in the files.
const COMPILE: &str = "for n in $(seq 10); do cat $n.h $n.hpp sub/$n.h sub/$n.hpp 2> /dev/null; done | wc -l";
/// Longer than the minute for which a mirror that was late gets no promise.
const UNDISTURBED_WITHIN: Duration = Duration::from_secs(180);

/// The value of a series with the label `region` of the mirror, on the page of a process that runs in `region`.
fn value(world: &World, region: &str, listener: &str, name: &str) -> Option<u64> {
    let (page, series) = (world.inside(region, || scrape(listener)), format!("{name}{{region=\"{MIRROR}\"}} "));
    page.lines().find_map(|line| line.strip_prefix(&series)).map(|value| value.parse().unwrap())
}

/// How many queries have waited at the mirror for a mark.
fn marks(world: &World) -> u64 {
    value(world, MIRROR, &address(world, "\"euw-a\"", "metrics"), "farshore_mark_wait_seconds_count").unwrap_or(0)
}

/// How many replies have waited at the primary for the mirror.
fn holds(world: &World) -> u64 {
    value(world, PRIMARY, &address(world, "\"use-a\"", "metrics"), "farshore_promise_wait_seconds_count").unwrap_or(0)
}

#[test]
fn law_34_one_round_trip_serves_a_tree_and_writers_wait_once_and_go_on_through_a_long_outage() {
    fuse::require_fuse();
    let world =
        World::start_apart_with(SINGLE, SHORT_LEASE, LineSpec { delay: Duration::from_millis(40), ..LineSpec::default() });
    let (mut near, mut flip) = (Site::new(&world, "near", PRIMARY, &[]), Site::new(&world, "flip", MIRROR, &["--flip"]));
    flip_reads_at_the_primary_and_delays_nobody(&world, &mut near, &mut flip);

    let listener = format!("127.0.0.1:{}", world.free_port());
    // The counts are those of the mirror's promises, so the mount takes none of its own.
    let mut far = Site::new(&world, "far", MIRROR, &["--metrics", &listener, "--metadata-cache=0"]);
    let mut loose = Site::new(&world, "loose", MIRROR, &["--consistency", "region"]);
    let wait_gauge = |expected: u64| {
        let gauge = || value(&world, MIRROR, &listener, "farshore_reads_in_region");
        wait_until("the metric of where the mount reads", gauge, |shown| *shown == Some(expected));
    };
    wait_gauge(1);
    wait_for("a promise that ends with one wait", UNDISTURBED_WITHIN, || {
        let tree = promised_tree(&world, &mut near, &mut far)?;
        let before = holds(&world);
        near.run(&format!("for n in $(seq 10); do echo near > {tree}/$n.hpp; done"));
        let (waits, before) = (holds(&world) - before, marks(&world));
        assert_eq!(compile(&mut far, &tree), "30");
        let after = marks(&world);
        compile(&mut loose, &tree);
        assert_eq!(marks(&world), after, "the consistency `region` takes no mark");
        // The second change waits too if the mirror reports the first one before it has obeyed the recall.
        ((1..=2).contains(&waits) && after - before >= 20).then_some(())
    });
    the_library_sees_a_default_acl_that_was_just_set(&world, &mut near);
    writers_and_the_consistency_region_go_on_during_a_cut(&world, &mut near, &mut far, &mut loose);

    wait_gauge(1);
    world.kill_node("euw-a");
    wait_gauge(0);
    far.run("echo alone > file");
    assert_eq!(flip.run("cat file"), "alone");
}

/// One mount makes a path in a promised directory, and waits for the mirror. Another one writes through it meanwhile, and must wait too.
/// A renamed directory waits before its commit, so no reply to the other mount is held.
#[test]
fn law_34_a_file_that_was_closed_through_a_new_path_is_never_missing_at_a_far_mount() {
    fuse::require_fuse();
    let world = World::start_apart_with(SINGLE, "", LineSpec { delay: Duration::from_millis(150), ..LineSpec::default() });
    let [mut maker, mut writer, mut far] = [("maker", PRIMARY), ("writer", PRIMARY), ("far", MIRROR)]
        .map(|(name, region)| Site::new(&world, name, region, &["--metadata-cache=0"]));
    for (make, held) in [("mkdir $tree/new", 2..u64::MAX), ("mv $tree-aside $tree/new", 0..2)] {
        wait_for("a write through a path that a promise has covered", UNDISTURBED_WITHIN, || {
            let tree = maker.run("tree=$(mktemp -d trees-XXXXXX)/tree; mkdir $tree $tree-aside; echo $tree");
            world.wait_recoverable();
            far.wait_reading(IN_REGION);
            let mut look = || far.run(&format!("test ! -e {tree}/first && test ! -e {tree}/second"));
            look();
            let before = (marks(&world), holds(&world));
            look();
            let is_promised = marks(&world) == before.0;
            maker.run(&format!("{make} > /dev/null 2>&1 &"));
            writer.run(&format!("until test -d {tree}/new; do :; done; : > {tree}/new/file"));
            assert!(!far.fails(&format!("test -f {tree}/new/file")), "after `{make}`");
            maker.run("wait $!");
            (is_promised && held.contains(&(holds(&world) - before.1))).then_some(())
        });
    }
}

fn compile(site: &mut Site<'_>, tree: &str) -> String {
    site.run(&format!("(cd {tree} && {COMPILE})"))
}

/// Makes a new tree, and returns its name if the first missing name there took a mark, and the whole tree was read without one afterwards.
fn promised_tree(world: &World, near: &mut Site<'_>, far: &mut Site<'_>) -> Option<String> {
    let tree = near.run("mktemp -d tree-XXXXXX");
    near.run(&format!("mkdir {tree}/sub; for n in $(seq 10); do echo near > {tree}/$n.h; echo near > {tree}/sub/$n.h; done"));
    world.wait_recoverable();
    far.wait_reading(IN_REGION);
    let before = marks(world);
    // The mark that answers the first name may have been asked for just before the promise.
    far.run(&format!("test ! -e {tree}/first && test ! -e {tree}/second"));
    let after = marks(world);
    assert_eq!(compile(far, &tree), "20");
    (after > before && marks(world) == after && far.consistency("").contains(IN_REGION)).then_some(tree)
}

fn flip_reads_at_the_primary_and_delays_nobody(world: &World, near: &mut Site<'_>, flip: &mut Site<'_>) {
    flip.run("echo flip > file; test ! -e new");
    let before = holds(world);
    assert_eq!(near.run("cat file; echo near > file; echo new > new"), "flip");
    assert_eq!(flip.run("cat file new"), "near\nnew");
    assert_eq!((holds(world), marks(world)), (before, 0));
    let fixed = world.operate(MIRROR, &format!("consistency {}", flip.mount.path().display()));
    assert!(!fixed.status.success() && fixed.stderr.contains("always reads at one cluster"), "{}", fixed.stderr);
}

/// The walk to the directory gets its attributes before the ACL has crossed the link.
fn the_library_sees_a_default_acl_that_was_just_set(world: &World, near: &mut Site<'_>) {
    // A client with a token uses the buckets' own addresses, which the volume names, and not those of their proxies.
    run(world, PRIMARY, "token create demo --read-write --out all.token --topology topology.toml");
    let (shell, token) = (&mut near.shell, world.scratch("").join("all.token"));
    world.inside(MIRROR, move || {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let options = ConnectOptions::new().region(MIRROR).background_jobs(false);
        let fs = runtime.block_on(options.connect("demo", token)).unwrap();
        let private = fs.as_caller(Caller::root().with_umask(0o077));
        for (parent, mode) in [("of-directory", 0o770), ("of-file", 0o660)] {
            let new = format!("/{parent}/new");
            runtime.block_on(fs.create_dir(format!("/{parent}"))).unwrap();
            assert!((0..2).all(|_| runtime.block_on(fs.metadata(&new)).is_err()));
            // The first change ends the promise, so the second one does not wait for the mirror.
            sh(shell, &format!("mkdir {parent}/first; setfacl -d -m u:7:rwx,o::- {parent}"));
            match parent {
                "of-file" => runtime.block_on(private.write(&new, "")).unwrap(),
                _ => runtime.block_on(private.create_dir(&new)).unwrap(),
            }
            assert_eq!(runtime.block_on(fs.metadata(&new)).unwrap().mode, mode, "the umask must not apply to {new}");
        }
        runtime.block_on(fs.shutdown()).unwrap();
    });
}

/// The first change during the cut is one of a promised directory, so its reply waits until the promise has expired.
fn writers_and_the_consistency_region_go_on_during_a_cut(
    world: &World,
    near: &mut Site<'_>,
    far: &mut Site<'_>,
    loose: &mut Site<'_>,
) {
    near.run("mkdir own");
    let tree = wait_for("a promise", UNDISTURBED_WITHIN, || promised_tree(world, near, far));
    loose.wait_reading(IN_REGION);
    world.line().cut();
    near.run(&format!("echo near > {tree}/log"));
    loose.run(&format!("{{ mkdir own/made && echo loose >> {tree}/log; }} > /dev/null 2>&1 &"));
    let rounds = during_outage(|_| {
        near.run(&format!("test ! -e own/made && echo near >> {tree}/log"));
        assert_eq!(compile(loose, &tree), "20");
    });
    world.line().mend();
    loose.run("wait $!");
    let expected = format!("{}loose", "near\n".repeat(1 + rounds));
    let read = format!("test -d own/made && cat {tree}/log");
    assert_eq!([near.run(&read), far.run(&read)], [expected.as_str(); 2]);
}
