//! The operator's interfaces: the console's pages in a real browser, the metrics, and the commands (law 28).

mod content;
mod invitations;
mod looks;
mod metrics;
mod nodes;
mod outages;
mod pages;
mod quotas;
pub mod scripts;
mod silence;
mod targets;
mod verbs;
mod volumes;
mod zones;

use farshore_live::browser::Browser;
use farshore_live::{World, WorldOptions, fuse};

const ONE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// A browser, for a test that also mounts.
fn browser() -> Browser {
    fuse::require_fuse();
    Browser::start()
}

/// Opens the lag page by a new link.
pub fn log_in(browser: &mut Browser, world: &World, flags: &[&str]) {
    browser.open(&world.cli(&[&["console", "--link"], flags].concat()).done().text());
    browser.shows("header", &["live", if flags.is_empty() { "view only" } else { "operator" }]);
    assert_eq!(browser.evaluate("location.hash"), "", "the key does not stay in the address");
    go(browser, "page=lag");
}

/// Goes to a place in the page, as its links do.
pub fn go(browser: &mut Browser, place: &str) {
    browser.evaluate(&format!("location.hash = '{place}'"));
}

/// The address of a listener in the topology, by the text before it.
pub fn address(world: &World, after: &str, key: &str) -> String {
    let text = std::fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    let (_, rest) = text.split_once(after).unwrap().1.split_once(&format!("{key} = \"")).unwrap();
    rest.split('"').next().unwrap().to_owned()
}

/// The body of `/metrics` at an address.
pub fn scrape(address: &str) -> String {
    crate::lag::get(address, "/metrics").split_once("\r\n\r\n").unwrap().1.to_owned()
}

pub fn console_metrics(world: &World) -> String {
    scrape(&address(world, "[console]", "listen"))
}
