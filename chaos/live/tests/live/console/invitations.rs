//! An operator invites a host in the browser, and revokes an invitation.

use super::looks::{act, assert_readable};
use super::{browser, go};
use crate::hosts::{HOSTS, buckets};
use farshore_live::LineSpec;
use farshore_live::machines::Machines;

#[test]
fn a_host_joins_with_an_invitation_from_the_page_unless_that_is_revoked() {
    let machines = Machines::start(&[HOSTS[0], HOSTS[1], HOSTS[2], HOSTS[5]], LineSpec::default());
    let found = "farshore format files --bucket $FIRST --credentials $FIRST_KEYS --listen 10.1.0.11 --systemd";
    machines.run("va1", &(buckets(&machines.hosts) + found));
    let link = machines.run("va1", "farshore console --link --operator");
    machines.hosts.namespace("va1").run(|| {
        let mut page = browser();
        page.open(&link);
        page.shows("header", &["live", "operator"]);
        go(&mut page, "page=invitations");
        page.evaluate("(make => { URL.createObjectURL = blob => make(window.saved = blob); })(URL.createObjectURL)");
        for name in ["unwanted", "second"] {
            act(&mut page, "Invite a host", &[], &[("name", name), ("region", "main")]);
            std::fs::write(machines.hosts.dir("va2").join(name), page.evaluate("saved.text()").as_str().unwrap()).unwrap();
        }
        page.activate("Revoke unwanted");
        page.activate("Revoke");
        page.shows("#outcome", &["Done."]);
        page.press("Escape");
        machines.refused("va2", "farshore node join unwanted --listen 10.1.0.12", "revoked");
        machines.run("va2", "farshore node join second --listen 10.1.0.12");
        page.shows("#invitations", &["revoked", "used", "from "]);
        assert_readable(&mut page, "invitations");
    });
}
