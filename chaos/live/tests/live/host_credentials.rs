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
