//! What operators do to a healthy deployment. None of it may cost a client a change, or give it an error.

use super::Event;
use super::change::USER;
use super::client::shell;
use super::features::Feature::*;
use super::journal::Journal;
use super::past::assert_same;
use super::run::{Run, Stage, TENANTS, read_tenants};
use super::site::{MOUNTED_MAX, Site, becomes_true};
use super::tree::{self, Tree};
use crate::encryption::make_key;
use crate::import::Source;
use crate::recovery_point::while_overwriting;
use crate::zones::moves::any_below;
use farshore_live::world::{MIRROR, SOON};
use farshore_live::{LineSpec, MountSpec, Output, wait_for};
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

pub const COMMANDS: &[Event] = &[
    Event::under_load("switchover", switch_over).weight(3),
    Event::under_load("pause and limit", steer_copies),
    Event::under_load("drained mounts", drain_mounts),
    Event::under_load("revocation", revoke_token),
    Event::under_load("key rotation", rotate_key).needs(&[Encryption]),
    Event::under_load("new credentials", rotate_credentials).weight(2),
    Event::under_load("quota", change_quota).weight(2),
    Event::under_load("emptied trash", empty_trash).needs(&[Trash]),
    Event::under_load("gc, heal and repair", clean_up),
    Event::under_load("snapshot schedule", change_schedule),
    Event::under_load("guest region", change_guest).needs(&[Close]),
    Event::under_load("other compression", change_compression).needs(&[Close]),
    Event::under_load("rolling restart", restart_nodes).needs(&[Close, ThreeNodes]),
    Event::under_load("second volume behind", let_second_volume_lag).needs(&[SecondVolume]),
    Event::under_load("import", import_object),
    Event::under_load("added zone", add_zone).needs(&[Close, Zones]),
    Event::under_load("moved tenant", move_tenant).needs(&[Zones]).weight(4),
    Event::under_load("balanced zones", balance_zones).needs(&[Zones]),
    Event::under_load("carried file", super::names::carry_file).needs(&[Zones]),
    Event::under_load("one path of the trash", super::names::search_trash).needs(&[Trash]),
    Event::under_load("racing programs", race_programs),
    Event::under_load("locking reader", lock_as_reader),
    Event::under_load("closed directory", close_directory),
    Event::under_load("overwritten page", overwrite_page),
    Event::whole("takeover", take_mounts_over),
    Event::whole("snapshot", take_snapshot).weight(2),
    Event::whole("restore in place", restore_in_place).weight(2),
    Event::whole("restore from the trash", restore_from_trash).needs(&[Trash]).weight(2),
    Event::whole("clone", clone_tenants),
];

pub fn switch_over(stage: &mut Stage) {
    stage.site.run(&format!("switchover demo --to {} --timeout 2m", stage.site.mirror()));
    stage.site.exchange_roles();
    stage.let_pass(500, 1500);
}

fn rotate_credentials(stage: &mut Stage) {
    let (site, region) = (stage.site, super::disasters::any_region(stage));
    crate::kept_keys::rotate(&site.world, region, &site.fresh("rotated"));
    stage.let_pass(2000, 5000);
}

/// The programs of the second mount run in either region.
fn race_programs(stage: &mut Stage) {
    let (site, is_far) = (stage.site, stage.chance(5));
    let (name, region) = (site.fresh("racing"), if is_far { site.mirror() } else { site.primary() });
    let second = site.world.mount(MountSpec { name: &name, region: Some(region), flags: &[], within: Some(MOUNTED_MAX) });
    crate::coherence::findings([&site.inspect(), &second], &name, 2).iter().for_each(|finding| site.find(finding));
}

/// The lock may have to outlast a switchover.
fn lock_as_reader(stage: &mut Stage) {
    let (site, name) = (stage.site, stage.site.fresh("locked"));
    let writer = site.inspect();
    let written = fs::File::create(writer.join(&name)).and_then(|file| file.sync_all().map(|()| file)).unwrap();
    let reader = site.world.mount(MountSpec { name: &name, region: None, flags: &["--read-only"], within: Some(MOUNTED_MAX) });
    let read = fs::File::open(reader.join(&name)).unwrap();
    read.lock_shared().unwrap();
    if stage.chance(5) {
        switch_over(stage);
    }
    if !matches!(written.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        site.find("the lock of a read-only mount does not keep a writer out");
    }
    read.unlock().and_then(|()| written.lock()).unwrap();
}

/// A mount in either region has the directory's former owner and mode in its cache.
fn close_directory(stage: &mut Stage) {
    let (site, name) = (stage.site, stage.site.fresh("closed"));
    let (writer, region) = (site.inspect(), Some(if stage.chance(5) { site.mirror() } else { site.primary() }));
    shell(writer.path(), &format!("mkdir {name} {name}/inner; chown {USER} {name}")).unwrap();
    if site.has(Zones) {
        site.run(&format!("zone move demo:/{name}/inner --to 1"));
    }
    let shared = site.world.mount(MountSpec { name: &name, region, flags: &["--allow-other"], within: Some(MOUNTED_MAX) });
    let as_user = |line: &str| shell(shared.path(), &format!("setpriv --reuid {USER} --regid {USER} --clear-groups {line}"));
    as_user(&format!("ls {name}/inner")).unwrap();
    shell(writer.path(), &format!("chown 0 {name}; chmod 700 {name}; echo secret > {name}/inner/new")).unwrap();
    let line = if stage.chance(5) { format!("cat {name}/inner/new") } else { format!("chmod 777 {name}") };
    if as_user(&line).is_ok() {
        site.find(format_args!("`{line}` succeeds for the directory's former owner"));
    }
}

/// The line takes up to 200 ms for a round trip meanwhile.
fn overwrite_page(stage: &mut Stage) {
    let (site, delay) = (stage.site, Duration::from_millis(stage.random.below(100)));
    let (writer, name) = (site.inspect(), site.fresh("database"));
    let set_line = |line| site.has(Distant).then(|| site.world.line().set(line));
    let figure = |key: &str| site.world.lag_of(site.mirror())[key].as_u64();
    fs::create_dir(writer.join(&name)).unwrap();
    set_line(LineSpec { delay, ..site.line });
    while_overwriting(&[writer.join(&name)], || {
        stage.let_pass(500, 1500);
        let committed = wait_for("the primary's index", SOON, || figure("committed"));
        if !becomes_true(SOON, || figure("recoverable") >= Some(committed)) {
            site.find("the recovery point stands still while a page is overwritten");
        }
    });
    set_line(site.line);
}

fn steer_copies(stage: &mut Stage) {
    let (site, name) = (stage.site, stage.site.fresh("uncopied"));
    site.run("replication pause demo");
    stage.let_pass(500, 1500);
    fs::write(site.world.scratch("").join("probe"), "text").unwrap();
    site.run(&format!("cp probe demo:/{name} --region {}", site.primary()));
    if !site.attempt(&format!("locate demo --only-in {}", site.primary())).text().lines().any(|path| path[1..] == name) {
        site.find("`locate` misses a file that was written while the copies were paused");
    }
    for line in ["limit demo --bandwidth 1MiB/s", "resume demo", "retry demo", "limit demo --bandwidth none"] {
        stage.site.run(&format!("replication {line}"));
    }
}

fn drain_mounts(stage: &mut Stage) {
    let listed = stage.site.json("worker list demo");
    let workers = listed.as_object().unwrap().values().flat_map(|of_region| of_region.as_array().unwrap());
    for worker in workers.filter(|worker| stage.is_of_tenant(&worker["pid"])) {
        stage.site.expect(&format!("worker drain demo {}:{}", worker["host"].as_str().unwrap(), worker["pid"]));
    }
}

pub fn revoke_token(stage: &mut Stage) {
    let file = stage.site.fresh("revoked") + ".token";
    let made = stage.site.json(&format!("token create demo --read-write --out {file}"));
    stage.site.run(&format!("token revoke demo {}", made["id"].as_str().unwrap()));
    stage.past.revoked.push(file);
}

/// The operator destroys the old key as soon as no command says that a region is behind. Until then both keys open the volume.
pub fn rotate_key(stage: &mut Stage) {
    let site = stage.site;
    let (new, old) = (site.key(&site.fresh("new")), site.fresh("key"));
    make_key(&new, &[]);
    // A rotation waits for the mirror itself. Both commands exit with 1 while a region is behind.
    let rotate =
        |flag: &str| site.attempt(&format!("key rotate demo --new-key {}{flag} --timeout 5s --json", new.display())).json();
    let is_everywhere = || site.attempt("key list demo --json").json()["behind"].as_array().unwrap().is_empty();
    rotate(" --keep-old");
    if is_everywhere() {
        fs::copy(site.key("key.pem"), site.key(&old)).unwrap();
        fs::copy(&new, site.key("next.pem")).and_then(|_| fs::rename(site.key("next.pem"), site.key("key.pem"))).unwrap();
        rotate("");
        stage.past.retired_keys.extend(is_everywhere().then_some(old));
    }
}

fn change_quota(stage: &mut Stage) {
    let name = *stage.random.pick(&TENANTS);
    if stage.past.quotas.insert(name) {
        stage.site.run(&format!("quota set demo --path /tenants/{name} --capacity 1GiB --inodes 10000"));
    } else if stage.chance(5) {
        stage.past.quotas.remove(name);
        stage.site.run(&format!("quota delete demo --path /tenants/{name}"));
    }
    // With zones these span several, and each change of a limit takes all their shares away.
    let (path, inodes) = (*stage.random.pick(&["/", "/tenants"]), *stage.random.pick(&[100_000, 200_000]));
    stage.site.run(&format!("quota set demo --path {path} --inodes {inodes}"));
    stage.site.expect("quota check demo");
}

/// A tenant's token reaches only what was removed from its directory.
pub fn empty_trash(stage: &mut Stage) {
    if stage.chance(4) {
        stage.site.expect(&format!("trash empty demo --yes --token {}.token", stage.random.pick(&TENANTS)));
    } else {
        stage.site.run("trash empty demo --yes");
        stage.past.trashed = None;
    }
}

fn clean_up(stage: &mut Stage) {
    stage.site.expect(stage.random.pick::<&str>(&["gc demo --delete", "heal demo", "fsck demo --repair", "scrub demo"]));
}

fn change_schedule(stage: &mut Stage) {
    stage.past.has_schedule ^= true;
    stage.site.run(match stage.past.has_schedule {
        true => "snapshot schedule demo often --every 60s --keep 2 --path /tenants",
        false => "snapshot unschedule demo often",
    });
}

/// The new zone may stay empty, but every later cut and handover needs it.
fn add_zone(stage: &mut Stage) {
    stage.site.run("zone add demo");
}

/// Takes some directories of a tenant to other zones, so that its programs work between several. In half of the cases it then gathers them.
fn move_tenant(stage: &mut Stage) {
    let (site, tenant) = (stage.site, format!("tenants/{}", TENANTS[stage.random.below(TENANTS.len() as u64) as usize]));
    let inspector = site.inspect();
    let check_move = |path: &str, said: Output| {
        // Its programs may keep renaming directories of other zones into it.
        if !said.status.success() && !said.text().contains("programs keep") {
            site.find(format_args!("{path} does not move: {}{}", said.text(), said.stderr));
        }
    };
    for _ in 0..4 {
        let directory = any_below(inspector.join(&tenant), stage.random);
        let path = format!("demo:/{}", directory.strip_prefix(inspector.path()).unwrap().display());
        let said = site.world.cli_in(site.primary(), &["zone", "move", &path, "--to", &stage.random.below(3).to_string()]);
        // The directory may be gone by now.
        if !said.stderr.contains("has no directory") {
            check_move(&path, said);
        }
        stage.let_pass(200, 800);
    }
    if stage.chance(5) {
        check_move(&tenant, site.attempt(&format!("zone move demo:/{tenant} --to {}", stage.random.below(3))));
    }
}

/// Makes one zone heavy with all tenants. The balancer may move them from now on.
fn balance_zones(stage: &mut Stage) {
    // Their programs may keep a directory in another zone.
    stage.site.attempt(&format!("zone move demo:/tenants --to {}", stage.random.below(3)));
    for directory in TENANTS.into_iter().chain([""]) {
        stage.site.run(&format!("zone pin demo:/tenants/{directory} --release"));
    }
    // The load is that of the last whole period of ten seconds. Each lookup of a new name asks the directory's zone.
    let (inspector, end) = (stage.site.inspect(), Instant::now() + Duration::from_secs(21));
    for (number, tenant) in TENANTS.iter().cycle().enumerate().take_while(|_| Instant::now() < end) {
        assert!(!inspector.join(format!("tenants/{tenant}/absent-{number}")).exists());
        stage.let_pass(1, 3);
    }
    stage.site.tell(stage.site.run("zone balance demo").text());
    stage.let_pass(500, 1500);
}

fn change_guest(stage: &mut Stage) {
    let site = stage.site;
    stage.past.has_guest ^= true;
    if stage.past.has_guest {
        let bucket = site.world.scratch(&site.fresh("guest"));
        site.run(&format!("replication enable demo --region guest --bucket file://{} --wait", bucket.display()));
        // Its bucket moves, and the nodes restart before that has ended.
        let old = format!("{}\"", bucket.display());
        site.world.edit_topology(|text| text.replace(&old, &format!("{}-moved\"", bucket.display())));
        site.run("apply");
        if site.has(ThreeNodes) {
            site.run("node restart --all");
        }
        site.run("apply --wait");
    } else {
        site.run("replication disable demo --region guest");
    }
}

fn change_compression(stage: &mut Stage) {
    let line = format!("compression = {:?}", stage.random.pick(&["none", "lz4", "zstd"]));
    let edit = |old: &str| format!("{}\n", if old.starts_with("compression") { &line } else { old });
    stage.site.world.edit_topology(|text| text.lines().map(edit).collect());
    stage.site.run("apply");
}

fn restart_nodes(stage: &mut Stage) {
    stage.site.run("node restart --all");
}

fn let_second_volume_lag(stage: &mut Stage) {
    let site = stage.site;
    // No client of that volume stays to copy this file, but a declared worker would.
    let workers: Vec<String> = site.world.pids().into_keys().filter(|name| name.starts_with("worker-")).collect();
    workers.iter().for_each(|name| site.world.pause(name));
    fs::write(site.world.scratch("").join("probe"), "text").unwrap();
    site.run(&format!("cp probe other:/{}", site.fresh("late")));
    // Until the file has outlived its objective, a busy machine can make the metadata late for only a moment.
    std::thread::sleep(Duration::from_secs(3));
    wait_for("the second volume to be late", SOON, || (site.attempt("lag other --check").status.code() == Some(3)).then_some(()));
    if site.attempt("lag --check").status.success() {
        site.find("`lag --check` passes while the second volume is behind");
    }
    workers.iter().for_each(|name| site.world.resume(name));
}

/// The object contains its name. An encrypted volume can only copy it.
fn import_object(stage: &mut Stage) {
    let (site, name) = (stage.site, stage.site.fresh("object"));
    let url = site.world.inside(MIRROR, || {
        let source = Source::embedded(&site.world).listed(&site.world);
        source.put(&name, &name);
        source.url
    });
    site.run(&format!("import {url} demo:/imported{}", if site.has(Encryption) { " --copy" } else { "" }));
    stage.past.imported.push(name);
}

fn take_mounts_over(run: &mut Run) {
    run.under_load(|_| ());
    run.tenants.iter_mut().flat_map(|tenant| &mut tenant.client).for_each(|client| client.take_over(&run.site));
    run.under_load(|_| ());
}

/// A snapshot has all that was acknowledged before it began.
fn take_snapshot(run: &mut Run) {
    let name = run.site.fresh("snapshot");
    let before = run.under_load(|stage| {
        let before = stage.acknowledged();
        stage.site.run(&format!("snapshot create demo {name} --path /tenants"));
        before
    });
    let trees = read_tenants(&run.site.inspect().join(format!(".snapshots/{name}/tenants")));
    for ((tenant, found), before) in run.tenants.iter().zip(&trees).zip(before) {
        if !tenant.journal.explain(found).iter().any(|it| it.kept >= before) {
            let (door, how) = (tenant.client.as_ref().unwrap().door, tenant.journal.describe(found));
            run.site.find(format_args!("{name} lacks some of the first {before} changes that {door:?} acknowledged: {how}"));
        }
    }
    run.past.snapshots.push((name, trees));
    if run.past.snapshots.len() > 2 {
        run.site.run(&format!("snapshot delete demo {}", run.past.snapshots.remove(0).0));
    }
}

/// Lets the tenants make some changes, and waits until the volume has them.
fn work_and_rest(run: &mut Run) {
    run.under_load(|stage| stage.let_pass(500, 1500));
    run.compare(Journal::acknowledged);
}

fn restore_in_place(run: &mut Run) {
    take_snapshot(run);
    work_and_rest(run);
    let (site, which) = (&run.site, run.random.below(TENANTS.len() as u64) as usize);
    let ((name, trees), tenant) = (run.random.pick(&run.past.snapshots), &mut run.tenants[which]);
    let restore = format!("snapshot restore demo {name} --path /{} --replace", tenant.home());
    site.interrupt(&restore, Duration::from_millis(run.random.below(1500)));
    check_interrupted_restore(site, &tenant.home(), [tenant.journal.tree(), &trees[which]]);
    let done = site.json(&restore);
    site.run(&format!("rm -r demo:{}", done["replaced"].as_str().unwrap()));
    tenant.journal = Journal::after(trees[which].clone());

    let listed = site.attempt(&format!("ls demo:/ --token {}", tenant.token()));
    let top: BTreeSet<&str> = trees[which].keys().filter(|path| !path.contains('/')).map(String::as_str).collect();
    let text = listed.text();
    let seen: BTreeSet<&str> =
        text.lines().map(|name| name.trim_end_matches('/')).filter(|name| !name.starts_with('.')).collect();
    if !listed.status.success() || seen != top {
        site.find(format_args!(
            "after the restore, the token of {} sees {seen:?} in place of {top:?}. {}",
            tenant.name, listed.stderr
        ));
        tenant.client = None;
        fs::remove_file(site.world.scratch("").join(tenant.token())).unwrap();
        site.run(&format!("token create demo --read-write --subdir /{} --out {}", tenant.home(), tenant.token()));
    }
    run.past.check_quotas(site);
}

/// The directory is one of the two trees, and no mixture. Removes what the restore has left beside it.
fn check_interrupted_restore(site: &Site, home: &str, trees: [&Tree; 2]) {
    let inspector = site.inspect();
    let found = tree::read(&inspector.join(home)).unwrap();
    let differences = trees.map(|tree| tree::differences(tree, &found));
    if !differences.iter().any(Vec::is_empty) {
        site.find(format_args!("an interrupted restore leaves {home} neither as it was nor restored: {differences:?}"));
    }
    shell(inspector.path(), &format!("rm -rf {home}.replaced-*")).unwrap();
}

fn restore_from_trash(run: &mut Run) {
    work_and_rest(run);
    let (takes_all, tenant) = (run.random.below(3) == 0, run.random.pick(&run.tenants));
    run.site.run(&format!("rm -r demo:/{}", tenant.home()));
    run.site.expect(&format!("trash restore demo:/{}{}", tenant.home(), if takes_all { " --all" } else { "" }));
    let mut found = tree::read(&run.site.inspect().join(tenant.home())).unwrap();
    found.retain(|path, _| !takes_all || tenant.journal.tree().contains_key(path));
    let differences = tree::differences(tenant.journal.tree(), &found);
    if !differences.is_empty() {
        run.site.find(format_args!(
            "the tree of {} comes back from the trash as it never was: {}",
            tenant.name,
            differences.join("; ")
        ));
    }
    run.begin_anew();
    run.past.check_quotas(&run.site);
}

fn clone_tenants(run: &mut Run) {
    work_and_rest(run);
    let name = run.site.fresh("clone");
    run.site.run(&format!("clone --preserve demo:/tenants demo:/{name}"));
    let before = run.trees();
    run.under_load(|stage| {
        if stage.site.has(Zones) {
            rename_past_a_quota(stage, &name);
        }
        stage.let_pass(500, 1500)
    });
    assert_same(&run.site, "a clone", &before, &read_tenants(&run.site.inspect().join(&name)));
    run.site.run(&format!("rm -r demo:/{name}"));
}

/// Takes a tree of several zones out of the root and back, and each time all of it must visit zone 0.
fn rename_past_a_quota(stage: &Stage, name: &str) {
    let (site, inspector, hall) = (stage.site, stage.site.inspect(), stage.site.fresh("hall"));
    fs::create_dir(inspector.join(&hall)).unwrap();
    site.run(&format!("quota set demo --path /{hall} --inodes 100000"));
    let (outside, inside) = (inspector.join(name), inspector.join(&hall).join(name));
    for (from, to) in [(&outside, &inside), (&inside, &outside)] {
        fs::rename(from, to).unwrap();
        site.expect("quota check demo");
    }
    site.run(&format!("quota delete demo --path /{hall}"));
    fs::remove_dir(inspector.join(&hall)).unwrap();
}
