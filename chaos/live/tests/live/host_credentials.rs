//! The credentials of a command keep working for the processes that it leaves on a host. The machines are namespaces, and a script
//! imitates systemd.

use crate::first_hour::soon;
use crate::hosts::HOSTS;
use farshore_bucket::BucketConfig;
use farshore_live::LineSpec;
use farshore_live::machines::Machines;
use farshore_objects::Credentials;
use std::time::Duration;

const FOUND: &str = "farshore format files --bucket s3+http://10.1.0.20:9000/office --listen 10.1.0.11 --systemd";
const INVITE: &str = "farshore node invite second --out ../va2/invitation";
const JOIN: &str = "farshore node join invitation --listen 10.1.0.12 --systemd";

/// Two hosts, and a bucket that takes the credentials in the file `accepted` of `office`.
fn start() -> Machines {
    let machines = Machines::start(&HOSTS[..3], LineSpec { bytes_per_second: None, delay: Duration::ZERO });
    machines.run("office", &format!("{} >accepted", keys("first")));
    let (home, listen) = (machines.hosts.dir("office"), HOSTS[0].2.parse().unwrap());
    let credentials = Credentials::from_file(&home.join("accepted")).unwrap();
    let config = BucketConfig { directory: home.join("bucket"), listen, bucket_name: "office".to_owned(), credentials };
    machines.hosts.namespace("office").runtime().spawn(farshore_bucket::serve(config, std::future::pending()));
    machines
}

/// A command that prints a file of credentials.
fn keys(access: &str) -> String {
    format!("printf 'access_key={access}\\nsecret_key=secret\\n'")
}

#[test]
fn a_renewed_file_reaches_all_hosts_once_the_bucket_takes_it() {
    let machines = start();
    let temporary = format!("({}; echo session_token=t) >/etc/keys; chmod 600 /etc/keys; chown 1000 /etc/keys", keys("first"));
    machines.refused("va1", &format!("{temporary}; {FOUND} --credentials /etc/keys"), "the mode of /etc/keys");
    machines.run("va1", &format!("[ -z \"$(ls /etc/farshore)\" ]; rm /etc/keys; {} >/etc/keys", keys("first")));
    machines.run("va1", &format!("{FOUND} --credentials /etc/keys; {INVITE}"));
    machines.run("va2", JOIN);

    machines.run("va1", &format!("{} >/etc/keys", keys("second")));
    soon(&machines, "va1", "grep 'keep their present credentials.*key second' farshore-node@main-1.log");
    machines.run("va1", "grep first /etc/farshore/main.keys");
    machines.run("office", &format!("{} >accepted", keys("second")));
    soon(&machines, "va2", "grep second /etc/farshore/main.keys");
    machines.run("va2", "echo one >one; farshore cp one files:/");
    assert_eq!(machines.run("va1", "farshore cat files:/one --token /etc/farshore/files.token"), "one\n");
    assert_eq!(machines.run("va2", "farshore apply"), "the deployment is as declared\n");
}

#[test]
fn the_units_get_the_variables_and_the_home_of_the_command_or_it_refuses() {
    let machines = start();
    let variables = "export MINE_ACCESS_KEY=first MINE_SECRET_KEY=secret";
    let found = format!("{variables}; {FOUND} --credentials env=MINE");
    machines.refused("va1", &format!("export MINE_SESSION_TOKEN=t; {found}"), "nothing could renew them");
    machines.run("va1", &format!("[ -z \"$(ls /etc/farshore)\" ]; {found}; {INVITE}"));
    assert_eq!(machines.run("va1", "stat -c %a /etc/farshore/units.env"), "600\n");
    machines.refused("va2", JOIN, "would not have $MINE_ACCESS_KEY");
    machines.refused("va2", &format!("{variables} MINE_ACCESS_KEY=other; {JOIN}"), "this host cannot use the bucket of main");
    machines.run("va1", "! grep second /etc/farshore/topology.toml");
    machines.run("va2", &format!("{variables}; {JOIN}"));
    soon(&machines, "va2", "grep -z ^MINE_SECRET_KEY=secret /proc/$(cat /run/farshore-node-worker@second)/environ");
    let target = "farshore replication enable files --target far --bucket s3+http://10.1.0.20:9000/office/far";
    machines.refused("va1", &format!("{target} --credentials env=OTHER"), "would not have $OTHER_ACCESS_KEY");
    machines.refused("va1", &format!("AWS_ACCESS_KEY_ID=first AWS_SECRET_ACCESS_KEY=secret {target}"), "would not have $AWS_");

    // Only the worker's unit copies to the target, and only the profile in a home directory opens both buckets.
    let profile = "mkdir -p /var/me/.aws; export HOME=/var/me SSL_CERT_FILE=/var/me/ca.pem
        cp ../va1/ca.pem /var/me
        printf '[default]\\naws_access_key_id=first\\naws_secret_access_key=secret\\n' >/var/me/.aws/credentials";
    machines.run("va2", "farshore down --purge --dir /var/lib/farshore; [ ! -e /etc/farshore/units.env ]");
    machines.run("va1", "cp /var/lib/farshore/tls/ca.pem .; farshore down --purge --dir /var/lib/farshore");
    let again = FOUND.replace("office --listen 10.1.0.11", "office/other --listen 10.1.0.12");
    machines.run("va2", &format!("{profile}; {again}; echo one >one; farshore cp one files:/; {target}"));
    machines.run("va2", &format!("{profile}; farshore wait files:/one --region far --data"));
    machines.run("va2", "grep -z ^HOME=/var/me /proc/$(cat /run/farshore-node-worker@main-1)/environ");
    machines.run("va2", "HOME=/var/me farshore node invite third --out ../va1/invitation");
    let join = "AWS_EC2_METADATA_DISABLED=true SSL_CERT_FILE=ca.pem farshore node join invitation --listen 10.1.0.11";
    machines.refused("va1", join, "no credentials found in chain");
}
