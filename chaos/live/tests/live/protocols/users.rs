//! The modes and the users of both servers. The cases are in `users_cases.py`.

use super::{ONE_NODE, Server, cases, make_tokens};
use farshore_live::world::PRIMARY;
use farshore_live::{MountSpec, World, fuse};
use std::os::unix::process::CommandExt;

fn run(class: &str, tokens: &[(&str, &str)]) {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let _mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    make_tokens(&world, tokens);
    let servers = ["gateway", "webdav"].map(|verb| {
        let mut command = world.command_in(PRIMARY, &[verb, "demo", "--tokens", "tokens"]);
        // SAFETY: umask(2) may be called between fork and exec.
        unsafe {
            command.pre_exec(|| {
                libc::umask(0o027);
                Ok(())
            })
        };
        Server::of(&world, &mut command)
    });
    cases(&world, "users_cases.py", class, &servers.each_ref());
}

#[test]
fn law_36_nothing_is_more_open_than_the_umask_or_the_request() {
    run("Modes", &[]);
}

#[test]
fn law_36_a_key_has_the_permissions_of_its_user() {
    run(
        "Users",
        &[("ada", "--read-write --gateway-user 1001:100 --from 127.0.0.1"), ("bob", "--read-write --gateway-user 1002:200,300")],
    );
}
