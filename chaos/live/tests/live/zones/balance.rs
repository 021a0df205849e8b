//! The balancer, with the times and thresholds that users get.

use super::moves::four_zones;
use super::{SMALL, listed, start_from};
use farshore_live::interface::Outputs;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, fuse, topology, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The balancer heeds a zone that has had more requests a second for a whole minute.
const LIGHT: u64 = 100;
/// Other scenarios can keep the readers below that rate for minutes.
const LOADED_WITHIN: Duration = Duration::from_secs(720);
const EVEN_WITHIN: Duration = Duration::from_secs(240);

#[test]
fn the_balancer_spreads_the_load_of_zone_0_by_itself_but_for_a_pinned_tree_and_then_rests() {
    fuse::require_fuse();
    let world = four_zones();
    let mount = world.mount(MountSpec { flags: &["--metadata-cache", "0"], within: Some(30 * SOON), ..MountSpec::default() });
    let run = |line: &str| world.operate(PRIMARY, &format!("{line} --json")).done().json();
    let files = ["a", "b", "c", "d"].map(|name| mount.join(format!("jobs/{name}/file")));
    for file in &files {
        fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, "text")).unwrap();
    }
    let (mut outputs, plan) = (Outputs::default(), || run("zone balance demo --dry-run"));
    let loads = || serde_json::from_value::<[u64; 4]>(listed(&world, "/requests_per_second")).unwrap_or_default();
    run("zone pin demo:/jobs --to 0");
    run("zone pin demo:/jobs/a --to 0");
    std::thread::scope(|scope| {
        // Without promises, each open asks the file's zone. Several readers depend less on how long its answer takes.
        let start_reader = |first: usize| {
            let ((reading, ended), files) = (channel::<()>(), &files);
            scope.spawn(move || {
                for file in files.iter().cycle().skip(first) {
                    if ended.recv_timeout(Duration::from_millis(20)) != Err(RecvTimeoutError::Timeout) {
                        break;
                    }
                    // Reading costs the mount time and adds no load, so only one does it.
                    let opened = fs::File::open(file).unwrap();
                    if first == 0 {
                        assert_eq!(std::io::read_to_string(opened).unwrap(), "text");
                    }
                }
            });
            reading
        };
        let _reading = Vec::from_iter((0..12).map(start_reader));
        outputs.record("zone balance", &run("zone balance demo --off"));
        wait_for("the load to be measured", LOADED_WITHIN, || (loads()[0] > LIGHT).then_some(()));
        assert_eq!(plan()["plan"], json!([]), "all is pinned");
        run("zone pin demo:/jobs --release");
        // On a busy machine, the load may have been light again in the last period.
        let planned = wait_for("a plan", LOADED_WITHIN, || Some(plan()).filter(|it| it["plan"] != json!([])));
        assert_eq!(super::features::column(&planned["plan"], "path"), ["/jobs/b", "/jobs/c", "/jobs/d"]);
        assert_eq!((&planned["balancing"], listed(&world, "/placed")), (&json!(false), json!([[], [], [], []])));
        outputs.record("zone balance", &planned);

        run("zone balance demo --on");
        let mut loaded_since = Instant::now();
        wait_for("the load to be even", LOADED_WITHIN, || {
            let all = loads();
            if all.iter().sum::<u64>() <= LIGHT {
                loaded_since = Instant::now();
            }
            assert!(loaded_since.elapsed() < EVEN_WITHIN, "the load stays uneven: {all:?}");
            all.iter().all(|load| load * 5 > all.iter().sum()).then_some(())
        });
        assert_eq!(["plan", "moves"].map(|key| plan()[key].clone()), [json!([]), json!([])]);
    });
    let answer = crate::lag::console(&world, "/api/v1/zones");
    let shown: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!([&shown["zones"][0]["pinned"], &shown["zones"][3]["used_inodes"]], [&json!(["/jobs/a"]), &json!(3)]);
    outputs.check("json-zones-balance.txt");
    run("fsck demo");
}

#[test]
fn the_balancer_spreads_the_files_of_an_idle_zone_by_itself_and_then_rests() {
    fuse::require_fuse();
    let world = start_from(2, || topology::without_mirror(SMALL));
    let mount = world.mount(MountSpec { within: Some(30 * SOON), ..MountSpec::default() });
    let run = |line: &str| world.operate(PRIMARY, &format!("{line} --json")).done().json();
    let sizes = || serde_json::from_value::<[u64; 2]>(listed(&world, "/used_inodes")).unwrap();
    fs::create_dir_all(mount.join("0/0")).unwrap();
    (0..500).for_each(|name| drop(fs::File::create(mount.join(format!("0/0/{name}"))).unwrap()));
    (1..21).for_each(|name| drop(run(&format!("clone demo:/0/0 demo:/0/{name}"))));
    (1..10).for_each(|name| drop(run(&format!("clone demo:/0 demo:/{name}"))));
    wait_for("the zones to be of about one size, and to rest", LOADED_WITHIN, || {
        std::thread::sleep(Duration::from_secs(2));
        let ([first, second], plan) = (sizes(), run("zone balance demo --dry-run"));
        (first.max(second) < 2 * first.min(second) && plan["moves"] == json!([]) && plan["plan"] == json!([])).then_some(())
    });
    assert_eq!(run("summary demo:/")["files"], 105_000);
    run("fsck demo");
}
