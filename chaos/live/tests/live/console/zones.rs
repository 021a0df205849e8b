//! The console shows the moves between zones, and why one waits.

use super::looks::assert_accessible;
use super::{ONE, browser, go, log_in};
use crate::zones::{pin, set, start_from};
use farshore_live::topology;
use farshore_live::world::PRIMARY;

const PATH: &str = "/<img src=x onerror=alert(1)>";

#[test]
fn a_move_to_a_dead_zone_outlasts_its_command_and_shows_on_the_page_until_it_ends() {
    let mut page = browser();
    let world = start_from(2, || topology::without_mirror(ONE) + &set(PRIMARY, "use-s", 1));
    pin(&world, PATH, 0);
    log_in(&mut page, &world, &[]);
    world.kill_node("use-s");
    let said = world.cli(&["zone", "move", &format!("demo:{PATH}"), "--to", "1", "--timeout", "5s"]);
    assert!(!said.status.success() && said.stderr.contains("goes on without this command"), "{}", said.stderr);
    go(&mut page, "page=zones");
    page.shows("#moves", &[PATH, "an operator", "running", "zone 1 has no leader"]);
    page.until("each figure of the dead zone to be unknown (law 28)", |page| page.text("#zones").matches("unknown").count() == 5);
    assert_accessible(&mut page, "moves");
    world.up();
    page.shows("#moves", &["No tree is moving."]);
    assert!(world.cli(&["zone", "list", "demo"]).done().text().contains(&format!("zone 1 has {PATH}")));
}
