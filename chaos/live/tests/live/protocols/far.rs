//! Both servers in a mirror's region behind a slow and long link, through the loss of the primary, and on a restored backup.

use super::{Server, cases_command, make_tokens, succeed};
use crate::disaster::{WITHOUT_PROXIES, far_world, lose_the_primary, restore};
use farshore_live::world::MIRROR;

#[test]
fn objects_uploads_properties_and_locks_outlast_a_failover_and_come_back_from_a_backup() {
    let world = far_world();
    make_tokens(&world, &[("team", &format!("--read-write {WITHOUT_PROXIES}"))]);
    let run = |class: &str, volume: &str, servers: &[Server; 2]| {
        for (file, server) in ["s3_cases.py", "webdav_cases.py"].into_iter().zip(servers) {
            let mut command = cases_command(&world, file, class, &[server]);
            world.enter(MIRROR, command.env("VOLUME", volume));
            succeed(&world, &mut command);
        }
    };
    let servers = ["gateway", "webdav"].map(|verb| Server::start(&world, verb, MIRROR, &["--tokens", "tokens"]));
    run("BeforeTheLoss", "demo", &servers);
    let moment = lose_the_primary(&world);
    run("AfterTheLoss", "demo", &servers);
    let old = restore(&world, &moment);
    run(
        "Restored",
        "old",
        &["gateway", "webdav"].map(|verb| Server::of(&world, &mut old.command_in(MIRROR, &format!("{verb} old")))),
    );
}
