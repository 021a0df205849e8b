//! The outputs of the commands that change a deployment's regions and nodes.

use super::filled::fill;
use super::{ONE, Script};
use farshore_live::World;
use farshore_wire::admin::MembersView;

/// The declaration of a new node.
fn node(world: &World, name: &str) -> String {
    format!("{{ name = \"{name}\", listen = \"127.0.0.1:{}\" }},", world.free_port())
}

/// A plan with every kind of step that has keys of its own. It is not applied.
fn plan(script: &mut Script) {
    let world = script.world;
    let (mut before, bucket) = (String::new(), |name| format!("{{ url = \"file://{}\" }}", world.scratch(name).display()));
    world.edit_topology(|text| {
        before = text.to_owned();
        let lines = text.lines().map(|line| match line {
            _ if line.contains("embedded://eu-west") => format!("bucket = {}\n", bucket("replacement")),
            _ if line.starts_with("workers_from") => "workers_from = [\"eu-west\"]\n".to_owned(),
            _ if line.contains("\"use-a\"") => format!("{line}{}{}\n", node(world, "use-b"), node(world, "use-c")),
            _ => format!("{line}\n"),
        });
        lines.collect::<String>() + "[log]\ncheckpoint_entries = 1000\n"
    });
    script.run("plan", "");
    script.run("plan --check", "");
    // With several volumes, a step names its own.
    world.edit_topology(|text| format!("{text}[volume.more]\ninitial_primary = \"us-east\"\n"));
    script.run("plan", "");
    world.edit_topology(|_| before);
}

#[test]
fn changes_of_regions_and_nodes_print_the_listed_keys() {
    let world = World::start(ONE);
    world.worker("us-east");
    let mut script = Script::new(&world);
    let bucket = |name| format!("--region {name} --bucket file://{}", world.scratch(name).display());
    script.run("replication enable", &format!("{} --dry-run", bucket("data")));
    script.run("replication enable", &format!("{} --workers-from us-east", bucket("data")));
    plan(&mut script);
    script.run("replication disable", "--region data");
    script.run("mirror add", &format!("{} --node far-a=127.0.0.1:{}", bucket("far"), world.free_port()));
    script.run("mirror remove", "--region far");
    world.edit_topology(|text| text.replace("[console]", "[console]\nanonymous_api = true"));
    script.run("apply", "");
    let [second, third, fourth] = ["euw-b", "euw-c", "euw-d"].map(|name| node(&world, name));
    let members = |report: &mut serde_json::Value| fill::<MembersView>(&mut report["members"]);
    world.edit_topology(|text| text.replace("{ name = \"euw-a\"", &format!("{second}{third}{{ name = \"euw-a\"")));
    script.run_until("node add", "euw-b", members);
    script.run_until("node add", "euw-c", members);
    world.edit_topology(|text| text.replace(&third, &fourth));
    script.run_until("node replace", "euw-c --with euw-d", members);
    script.run_until("node restart", "euw-b", |_| Some(()));
    world.edit_topology(|text| text.replace(&second, "").replace(&fourth, ""));
    script.run_until("node remove", "euw-d", members);
    world.stop_workers();
    script.run("down", "");
    script.outputs.check("json-changes.txt");
}
