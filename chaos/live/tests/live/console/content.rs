//! An operator works on tokens, quotas, snapshots and the trash in the browser. Each action shows its plan first, and is audited.

use super::looks::{ARE_CELLS_WHOLE, assert_readable};
use super::scripts::Api;
use super::{ONE, browser, go, log_in};
use farshore_live::browser::Browser;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, process, topology, wait_for};
use serde_json::json;
use std::fs;
use std::process::Command;

/// Markup, a command for a shell, and a long word.
const NAME: &str =
    "<img src=x onerror=alert(1)> $(id) 'ü' --0123456789012345678901234567890123456789012345678901234567890123456789";

fn audited() -> World {
    World::start_from(|| topology::with_trash(ONE) + "audit = { keep = \"1d\" }\n")
}

/// Opens a dialog and fills it in, until it shows a plan with these words.
#[track_caller]
fn plan(page: &mut Browser, button: &str, fields: &[(&str, &str)], words: &[&str]) {
    page.activate(button);
    fields.iter().for_each(|(name, text)| page.fill(name, text));
    if page.evaluate("document.getElementById('preview') !== null") == true {
        assert_eq!(page.evaluate("document.getElementById('confirm').disabled"), true);
        page.activate("Show the plan");
    }
    page.shows("dialog", &[words, &["nothing has changed"]].concat());
}

#[track_caller]
fn confirm(page: &mut Browser) {
    page.evaluate("document.getElementById('confirm').focus()");
    page.press("Enter");
    page.shows("#outcome", &["Done."]);
    assert_eq!(page.evaluate("document.querySelectorAll('img').length"), 0);
}

#[track_caller]
fn perform(page: &mut Browser, button: &str, fields: &[(&str, &str)], words: &[&str]) {
    plan(page, button, fields, words);
    confirm(page);
    page.press("Escape");
}

fn assert_audited(world: &World, actions: &[&str]) {
    wait_for(&format!("{actions:?} in the audit log"), SOON, || {
        let log = world.operate(PRIMARY, "audit demo").text();
        actions.iter().all(|action| log.contains(action)).then_some(())
    });
}

#[test]
fn a_token_is_made_with_its_rights_saved_once_and_revoked() {
    let (mut page, world) = (browser(), audited());
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    fs::create_dir(mount.join(NAME)).and_then(|()| fs::write(mount.join(NAME).join("file"), "text")).unwrap();
    log_in(&mut page, &world, &[]);
    go(&mut page, "page=tokens");
    page.shows("#tokens", &["Only operators"]);
    assert_eq!(page.evaluate("fetch('/api/v1/tokens').then(it => it.status)"), 403);

    log_in(&mut page, &world, &["--operator"]);
    go(&mut page, "page=tokens");
    let (name, subdir) = ("<img src=x onerror=alert(1)>", format!("/{NAME}"));
    let fields =
        [("name", name), ("access", "append"), ("subdir", &subdir), ("from", "127.0.0.0/8, 10.1.0.7"), ("expires", "2d")];
    plan(&mut page, "Create a token", &fields, &["append access", "127.0.0.0/8, 10.1.0.7"]);
    page.picture("token-plan");
    assert!(!world.operate(PRIMARY, "token list demo").done().text().contains("append"));
    // The page may fetch no address but the console's, so the test keeps what the link is made from.
    page.evaluate("(make => { URL.createObjectURL = blob => make(window.saved = blob); })(URL.createObjectURL)");
    confirm(&mut page);
    page.shows("dialog", &["Save the token's file"]);
    page.press("Escape");
    page.shows("#tokens", &[name, "append", &subdir, "127.0.0.0/8"]);
    let saved = page.evaluate("saved.text()");
    fs::write(world.scratch("").join("saved.token"), saved.as_str().unwrap()).unwrap();
    let read = || world.operate(PRIMARY, "cat demo:/file --token saved.token");
    assert_eq!(read().done().text(), "text");
    assert!(!world.operate(PRIMARY, "rm demo:/file --token saved.token").status.success());
    let again = page.evaluate("import('/assets/dom.js').then(it => it.ask('actions/2'))");
    assert!(again["output"].to_string().contains("its id is") && again["file"].is_null(), "{again}");
    let file = world.scratch("").join("saved.token");
    let user = world.mount(MountSpec { name: "user", flags: &["--token", file.to_str().unwrap()], ..MountSpec::default() });
    page.shows("#tokens [data-label=Clients]", &["mount-user"]);
    assert_readable(&mut page, "tokens");
    user.unmount();

    perform(&mut page, &format!("Revoke {name}"), &[], &["permission denied"]);
    page.until("no token", |page| !page.text("#tokens").contains("append"));
    assert!(!read().status.success());
    assert_audited(&world, &["token create", "token revoke"]);
    go(&mut page, "page=audit");
    page.shows("#audit", &["token revoke", "mkdir"]);
    page.fill("below", &subdir);
    page.press("Enter");
    page.until("only the directory's records", |page| {
        let text = page.text("#audit");
        text.contains("mkdir") && !text.contains("token revoke")
    });
    assert_readable(&mut page, "audit");
    only_an_operator_who_is_signed_in_sees_tokens(&mut page, &world);
}

fn only_an_operator_who_is_signed_in_sees_tokens(page: &mut Browser, world: &World) {
    let events = |page: &mut Browser| page.evaluate("import('/assets/dom.js').then(it => it.ask('events'))").to_string();
    page.until("the token's event", |page| events(page).contains("token create"));
    log_in(page, world, &[]);
    assert!(!events(page).contains("token"), "{}", events(page));

    log_in(page, world, &["--operator"]);
    let key = page.evaluate("localStorage.getItem('key')");
    page.activate("Sign out");
    page.shows("body", &["open the link"]);
    log_in(page, world, &[]);
    assert_eq!(
        page.evaluate(&format!("fetch('/api/v1/tokens', {{ headers: {{ 'x-farshore-key': {key} }} }}).then(it => it.status)")),
        403
    );
}

#[test]
fn quotas_are_set_and_snapshots_and_the_trash_bring_files_back() {
    let (mut page, world) = (browser(), audited());
    let (mount, directory) = (world.mount(MountSpec { name: "a", ..MountSpec::default() }), format!("/{NAME}"));
    let (file, path) = (mount.join(NAME).join("notes"), format!("/{NAME}/notes"));
    let has = |text: &str| wait_for(text, SOON, || (fs::read_to_string(&file).ok()? == text).then_some(()));
    fs::create_dir(mount.join(NAME)).and_then(|()| fs::write(&file, "first")).unwrap();
    log_in(&mut page, &world, &["--operator"]);

    go(&mut page, "page=quotas");
    perform(&mut page, "Set a quota", &[("kind", "directory"), ("of", &directory), ("capacity", "100GiB")], &["gets a quota"]);
    perform(&mut page, &format!("Change {directory}"), &[("inodes", "50")], &["then it allows 100.0 GiB and 50 inodes"]);
    page.shows("#quotas", &[&directory, "of 100.0 GiB", "of 50"]);
    assert_readable(&mut page, "quotas");
    let cut = "document.querySelector('main td').style.minWidth = '3000px'";
    assert_eq!(page.evaluate(&format!("({cut}, {ARE_CELLS_WHOLE})")), false, "the check sees a planted fault");

    go(&mut page, "page=snapshots");
    plan(&mut page, "Take a snapshot", &[("name", "before")], &["takes a snapshot of /"]);
    assert!(!world.operate(PRIMARY, "snapshot list demo").done().text().contains("before"));
    confirm(&mut page);
    page.press("Escape");
    fs::write(&file, "second").unwrap();
    page.activate("before");
    page.activate(&format!("{NAME}/"));
    page.shows("#tree", &["In the snapshot before", "notes"]);
    assert_readable(&mut page, "snapshots");
    page.activate(&format!("Restore {path}"));
    page.activate("Show the plan");
    page.shows("#outcome", &["failed"]);
    page.evaluate("document.querySelector('dialog [name=replace]').click()");
    page.activate("Show the plan");
    page.shows("dialog", &["moves aside", "nothing has changed"]);
    has("second");
    confirm(&mut page);
    page.press("Escape");
    has("first");
    perform(&mut page, "Delete before", &[], &["deletes before for good"]);
    page.shows("#snapshots", &["has no snapshot"]);

    fs::write(mount.join("other"), "").and_then(|()| fs::remove_file(mount.join("other"))).unwrap();
    fs::remove_file(&file).unwrap();
    go(&mut page, "page=trash");
    page.shows("#trash", &["/other", &path]);
    assert_readable(&mut page, "trash");
    // The page does not poll, so the same search must ask anew each time.
    for name in ["later", "latest"] {
        fs::write(mount.join(name), "").and_then(|()| fs::remove_file(mount.join(name))).unwrap();
        page.activate("Search");
        page.shows("#trash", &[name]);
    }
    fs::write(mount.join("latest"), "again").and_then(|()| fs::remove_file(mount.join("latest"))).unwrap();
    page.activate("Restore /latest");
    page.shows("dialog", &["was removed once more", "failed"]);
    page.press("Escape");
    page.fill("search", "$(id) 'ü'");
    page.press("Enter");
    page.shows("#trash", &["1 entry found"]);
    fs::create_dir(&file).unwrap();
    page.activate(&format!("Restore {path}"));
    page.shows("dialog", &["the name is taken", "failed"]);
    page.press("Escape");
    fs::rename(&file, mount.join("aside")).unwrap();
    perform(&mut page, &format!("Restore {path}"), &[], &["back, with 1 entry"]);
    has("first");
    perform(&mut page, "Restore a directory", &[("path", "/")], &["brings / back"]);
    wait_for("all removed files", SOON, || ["other", "later"].iter().all(|name| mount.join(name).exists()).then_some(()));

    go(&mut page, "page=quotas");
    perform(&mut page, &format!("Delete {directory}"), &[], &["no file is removed"]);
    page.shows("#quotas", &["has no quota"]);
    assert_audited(&world, &["quota set", "quota delete", "snapshot create", "snapshot delete", "clone", "rename"]);
    go(&mut page, "page=lag");
    page.shows("#changed", &["quota set", NAME, "100.0 GiB", "snapshot delete before of /"]);
    go(&mut page, "page=zones");
    page.shows("#zones", &["use-a"]);
    for name in ["lag", "volume", "clusters", "zones", "buckets", "backups", "losses", "invitations"] {
        go(&mut page, &format!("page={name}"));
        page.shows("header [aria-current=page]", &[&name[1..]]);
        assert_readable(&mut page, &format!("all-{name}"));
    }
}

#[test]
fn the_plan_of_a_restore_names_what_it_detaches_and_where_it_lacks_room() {
    let (mut page, world) = (browser(), audited());
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let run = |line: &str| world.operate(PRIMARY, line).done().text();
    fs::create_dir_all(mount.join("team/kept")).and_then(|()| fs::write(mount.join("team/kept/file"), [7; 40 << 10])).unwrap();
    std::os::unix::fs::chown(mount.join("team/kept/file"), Some(1000), Some(2000)).unwrap();
    run("snapshot create demo before");
    fs::remove_file(mount.join("team/kept/file")).and_then(|()| fs::create_dir(mount.join("team/new"))).unwrap();
    run("token create demo --read-write --subdir /team/new --expires never --out new.token");
    log_in(&mut page, &world, &["--operator"]);
    go(&mut page, "page=snapshots");
    page.activate("before");
    page.activate("Restore /team");
    page.evaluate("document.querySelector('dialog [name=replace]').click()");
    for (quota, words) in [
        ("demo:/ --inodes 5", &["lacks room for it: volume", "failed"][..]),
        ("demo:/ --inodes 1M", &["of /team/new stays with", "44.0 KiB in 2 inodes", "nothing has changed"]),
        ("demo:/team/kept --capacity 8KiB", &["do not fit the quota of /team/kept", "failed"]),
        ("demo:/team/kept --capacity 1MiB", &["nothing has changed"]),
        ("demo --uid 1000 --capacity 36KiB", &["lacks room for it: user 1000", "failed"]),
        ("demo --uid 1000 --capacity 1MiB", &["nothing has changed"]),
        ("demo --gid 2000 --capacity 8KiB", &["lacks room for it: group 2000", "failed"]),
        ("demo --gid 2000 --capacity 1MiB --inodes 2", &["nothing has changed"]),
    ] {
        run(&format!("quota set {quota}"));
        page.activate("Show the plan");
        page.shows("dialog", words);
    }
    assert!(!page.text("dialog").contains("/team/kept stays"), "that quota reaches the restored files");
    assert_eq!(run("ls demo:/").matches("team").count(), 1, "a plan makes no copy");
    confirm(&mut page);
    page.shows("dialog", &["of /team/new stays with"]);
}

#[test]
fn the_plan_of_a_restore_agrees_with_the_restore_at_the_limit_of_each_quota() {
    let world = World::start(ONE);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let run = |line: &str| world.operate(PRIMARY, line).done();
    let script = "mkdir -p tree to/shared; echo >tree/file; ln tree/file tree/link; chown -R 1000:1000 tree; chgrp 2000 to/shared; chmod g+s to/shared";
    process::succeed(Command::new("sh").args(["-ec", script]).current_dir(mount.join("")), SOON);
    run("snapshot create demo before");
    let console = Api::with_token(&world, "--operator");
    // The copy has two inodes with three names. It grows in a hidden directory of root, in the group of its destination.
    for (at, (quota, needed)) in
        [("demo --uid 1000", 2), ("demo --uid 0", 1), ("demo --gid 2000", 1), ("demo:/", 3), ("demo:/to", 3)]
            .into_iter()
            .enumerate()
    {
        let used = run(&format!("quota set {quota} --inodes 1M --json")).json()["used_inodes"].as_u64().unwrap();
        for (room, fits) in [(needed - 1, false), (needed, true)] {
            run(&format!("quota set {quota} --inodes {}", used + room));
            let to = format!("/to/shared/{at}");
            let plan = console
                .act(json!({ "action": "restore_snapshot", "name": "before", "path": "/tree", "to": to, "dry_run": true }));
            let restored = world.operate(PRIMARY, &format!("snapshot restore demo before --path /tree --to {to}"));
            assert_eq!(
                (plan["exit"] == 0, restored.status.success()),
                (fits, fits),
                "{quota}, {room}: {plan} {}",
                restored.stderr
            );
        }
        run(&format!("quota set {quota} --inodes 1M"));
    }
}
