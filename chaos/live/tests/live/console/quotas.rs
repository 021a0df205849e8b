//! The console shows quotas as bars, warns before one is full, and adds up trees. A directory's name stays text in all of them.

use super::looks::assert_accessible;
use super::{ONE, browser, console_metrics, go, log_in};
use farshore_live::world::SOON;
use farshore_live::{MountSpec, World, wait_for};
use std::fs;

const NAME: &str = "<img src=x onerror=alert(1)>";
const BAR: &str = "document.querySelector('#quotas progress').value";
const IMAGES: &str = "document.querySelectorAll('main img').length";

#[test]
fn the_page_shows_a_tree_s_totals_and_warns_of_a_quota_that_is_nearly_full() {
    let mut page = browser();
    let world = World::start(ONE);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let team = mount.join(NAME);
    fs::create_dir_all(team.join("inner")).unwrap();
    fs::write(team.join("inner/one"), vec![7; 60 << 10]).unwrap();
    log_in(&mut page, &world, &[]);
    assert_eq!(page.text("#quotas"), "");
    go(&mut page, "page=volume");
    page.shows("#totals", &["60.0 KiB in 1 file."]);

    let set_capacity =
        |size: &str| world.cli(&["quota", "set", "demo", "--path", &format!("/{NAME}"), "--capacity", size]).done();
    set_capacity("128KiB");
    page.activate(&format!("{NAME}/"));
    page.shows("#tree", &[&format!("/ {NAME}"), "60.0 KiB in 1 file.", "A quota counts 64.0 KiB in 2 inodes, because"]);
    assert_eq!(page.evaluate(IMAGES), 0);

    go(&mut page, "page=lag");
    page.shows("#quotas", &[&format!("/{NAME}"), "50%", "64.0 KiB of 128.0 KiB"]);
    assert_eq!(page.evaluate(BAR), 0.5);
    assert!(!page.text("#quotas").contains("90% or more"));

    fs::write(team.join("two"), vec![7; 56 << 10]).unwrap();
    page.shows("#quotas", &["1 quota at 90% or more", "93%, nearly full"]);
    page.shows("#banner.is-late", &["1 quota is nearly full"]);
    assert_eq!(page.evaluate(BAR), 0.9375);
    assert_eq!(page.evaluate(IMAGES), 0);
    assert_accessible(&mut page, "quotas");
    let metrics = wait_for("the quota's series", SOON, || {
        let metrics = console_metrics(&world);
        let is_used = |line: &str| line.starts_with("farshore_quota_used_bytes{volume=\"demo\"") && line.ends_with(" 122880");
        let is_shown = metrics.lines().any(is_used);
        is_shown.then_some(metrics)
    });
    assert!(!metrics.contains("onerror"), "the metrics need no login, so they name no directory");

    set_capacity("120KiB");
    page.shows("#quotas", &["100%, full"]);
}
