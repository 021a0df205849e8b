//! A failover undoes changes of tokens and settings, says so, and brings no revoked token back.

use super::*;

/// The action and the first word of the detail of each change.
fn changes(list: &Value) -> Vec<(&str, &str)> {
    let all = list.as_array().unwrap_or_else(|| panic!("no list: {list}")).iter();
    all.map(|change| (change["action"].as_str().unwrap(), change["detail"].as_str().unwrap().split(' ').next().unwrap()))
        .collect()
}

#[test]
fn law_20_a_revocation_survives_a_rewind_and_comes_back_with_the_old_primary() {
    let world = World::start(SINGLE);
    let create = |name: &str| {
        let made = run(&world, PRIMARY, &format!("token create demo --read-write --out {name}.token"));
        made["id"].as_str().unwrap().to_owned()
    };
    let [mirrored, unseen, kept] = ["mirrored", "unseen", "kept"].map(create);
    wait_until("the mirror to have all", || world.standing(MIRROR), |it| it.recoverable == Some(it.applied));
    // Nobody copies, so `--at data` goes back to before this file.
    put(&world, PRIMARY, "uncopied");
    world.operate(PRIMARY, &format!("token revoke demo {mirrored}")).done();
    let late = create("late");
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_node("euw-a");
    world.operate(PRIMARY, &format!("token revoke demo {unseen}")).done();
    world.kill_node("use-a");
    world.start_region(MIRROR);

    let preview = run(&world, MIRROR, "failover demo --to eu-west --dry-run");
    let text = world.operate(MIRROR, "failover demo --to eu-west --dry-run").done().text();
    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    let writes = |name: &str| world.operate(MIRROR, &format!("cp sources/uncopied demo:/{name} --token {name}.token"));
    let denied = writes("mirrored");
    assert!(!denied.status.success() && denied.stderr.contains("was revoked"), "{}", denied.stderr);
    writes("kept").done();
    let undone = [("token revoke", &*mirrored), ("token create", &*late)];
    assert_eq!(changes(&preview["data"]["changes_undone"]), undone);
    assert!(changes(&preview["metadata"]["changes_undone"]).is_empty(), "{preview}");
    assert!(text.contains(&format!("{late} (late)")), "{text}");

    let listed = || world.operate(MIRROR, "token list demo --region eu-west").done().text();
    wait_until("the revocation to be repeated", listed, |list| !list.contains(&mirrored) && list.contains(&unseen));
    world.start_region(PRIMARY);
    wait_until("the old primary to repeat its revocation", listed, |list| !list.contains(&unseen) && list.contains(&kept));
    let manifest = complete_manifest(&world);
    assert_eq!(changes(&manifest["changes"]), [undone[0], undone[1], ("token revoke", &*unseen)]);
    assert_eq!(manifest["control_changes"], 3);
}
