//! The outputs of the commands that move the primary, in a deployment that loses a file and the block of another.

use super::{ONE, Script};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, wait_for};

fn put(world: &World, name: &str) {
    std::fs::write(world.scratch("sources").join(name), name).unwrap();
    world.operate(PRIMARY, &format!("cp sources/{name} demo:/{name}")).done();
}

#[test]
fn handovers_print_the_listed_keys() {
    let world = World::start(ONE);
    let mut script = Script::new(&world);
    world.operate(PRIMARY, "replication pause").done();
    put(&world, "absent");
    world.operate(PRIMARY, "token create demo --read-only --out undone.token").done();
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 1m").done();
    world.kill_region(MIRROR);
    script.run_until("replication status --target", MIRROR, |view| view["regions"][0].get("error").map(drop));
    put(&world, "lost");
    world.operate(PRIMARY, "token create demo --read-only --out lost.token").done();
    world.kill_region(PRIMARY);
    world.start_region(MIRROR);
    script.run("failover --dry-run", "--to eu-west");
    script.run("failover", "--to eu-west --at metadata --confirm-dead us-east");

    world.start_region(PRIMARY);
    script.run("fence", "--region us-east");
    script.run_until("manifest show", "", |manifest| (manifest["complete"] == true).then_some(()));
    script.run("manifest show --summary", "");
    script.run("manifest export", "--export exported");
    script.run("manifest export --manifest", "lost.jsonl");
    for line in std::fs::read_to_string(world.scratch("").join("lost.jsonl")).unwrap().lines() {
        script.outputs.record("the file of --manifest", &serde_json::from_str(line).unwrap());
    }
    script.run("manifest dismiss", "");
    world.operate(PRIMARY, "replication resume --target eu-west").done();
    world.worker(MIRROR);
    script.run("failback", "--to us-east");
    wait_for("the mirror to follow", SOON, || (world.lag_of(MIRROR)["entries_behind"] == 0).then_some(()));
    script.run("switchover", "--to eu-west");
    script.outputs.check("json-handovers.txt");
}
