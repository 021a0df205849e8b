//! A mount on its host: mount(8) and `/etc/fstab`, what people type, and keys that are exchanged under it.

use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, binary, fuse, process};
use std::fs;
use std::process::{Child, Command, Stdio};

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Gives the script a `/sbin` with the helpers, and none of the other tests' mounts. `says TEXT COMMAND` expects a failure.
const HOST: &str = r#"cut -d' ' -f5 /proc/self/mountinfo | grep farshore-live- | sort -r | xargs -r umount -lc
mount -t tmpfs none /run
mount -t tmpfs none /sbin
for name in farshore mount.farshore mount.fuse.farshore; do ln -s "$PROGRAM" /sbin/$name; done
PATH=/sbin:$PATH
trap 'umount -flcq "$PWD/files" "$PWD/new/files" || true' EXIT
says() { text=$1; shift; if "$@" 2>said; then return 1; fi; cat said; grep -q -e "$text" said; }
has() { findmnt -no OPTIONS "$1" | tail -1 | tr , '\n' | grep -qx "$2"; }
set -x
"#;

/// Runs a script in a mount namespace of its own.
pub fn on_a_host(world: &World, script: &str) {
    fuse::require_fuse();
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "sh", "-ec", &format!("{HOST}{script}")]).current_dir(world.scratch("host"));
    shell.envs(world.command(&[]).get_envs().filter_map(|(name, value)| Some((name, value?))));
    // The search for keys stays in this directory.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
        shell.env_remove(name);
    }
    shell.env("HOME", world.scratch("host")).env("AWS_EC2_METADATA_DISABLED", "true");
    let ended = process::run(shell.env("PROGRAM", binary::farshore()), 5 * SOON);
    assert!(ended.status.success(), "{}{}", String::from_utf8_lossy(&ended.stdout), ended.stderr);
}

const FSTAB: &str = r#"mkdir files volume && mount --bind volume files
echo "demo $PWD/files farshore _netdev,nofail,x-systemd.automount,user,sync,allow_other,no-bgjob 0 0" >fstab
mount -T fstab -fav
[ "$(findmnt -nt fuse.farshore)" = "" ]
mount -T fstab -a
mount -T fstab -av | grep 'already mounted'
mount.farshore demo files
[ "$(findmnt -nt fuse.farshore | wc -l)" = 1 ]
has files noexec; has files sync; has files nosuid; has files allow_other
cp /bin/true files/true
says 'Permission denied' files/true
mount -T fstab -o remount,exec "$PWD/files"
files/true
mount -o remount,ro "$PWD/files"
says 'Read-only' touch files/new
mount -T fstab -o remount,rw "$PWD/files"
touch files/new
says 'was not mounted with `flip`' mount -T fstab -o remount,flip "$PWD/files"
farshore umount files
mountpoint files
says 'did you mean "noexec"' mount -f -t farshore -o noexex demo files
mount -sf -t farshore -o noexex demo files
"#;

#[test]
fn mount_8_checks_mounts_and_remounts_a_line_of_fstab_on_a_bind_mount() {
    on_a_host(&World::start(SINGLE), FSTAB);
}

const TYPED: &str = r#"url=$(sed -n 's#.*embedded://eu-west", listen = "\(.*\)".*#http://\1#p' "$FARSHORE_TOPOLOGY")
says 'no credentials for this URL' farshore mount demo new/files -d --bucket "$url/other"
mkdir full && touch full/file
says 'not empty' farshore mount demo full -d
says 'no credentials for this URL' farshore mount demo full -d --bucket "$url/other"
[ "$(grep -c 'not empty' said)" = 0 ]

farshore mount demo new/files -d -o no-bgjob,noexec --bucket "$url/eu-west" 2>said
grep -e 'other users cannot use this mount.*--allow-other' said
has new/files noexec
mkdir new/files/tree && echo one >new/files/tree/file
farshore info demo:/tree/file --json >expected
(cd new/files/tree && env -u FARSHORE_DIR -u FARSHORE_TOPOLOGY farshore info file --json) | cmp expected
farshore info new/files/tree | grep demo:/tree
says 'no path in a volume or in a mount' farshore info full
farshore umount -f new/files

farshore mount demo new/files -d -o ro,allow_other,no-bgjob --bucket eu-west 2>said
[ ! -s said ]
grep one new/files/tree/file
says 'needs `ro`' farshore mount demo new/files -o remount,rw
farshore umount new/files
"#;

#[test]
fn mount_takes_what_people_type_and_says_at_once_what_is_missing() {
    let world = World::start(SINGLE);
    on_a_host(&world, TYPED);
    assert_eq!([PRIMARY, MIRROR].map(|region| world.blocks(region).len()), [0, 1], "the named bucket was used first");
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_mount_and_a_worker_take_new_keys_from_a_new_token_in_their_file() {
    let world = World::start(SINGLE);
    let tokens = world.scratch("tokens");
    let renew = || {
        world.operate(PRIMARY, "token create demo --read-write --out tokens/next").done();
        fs::rename(tokens.join("next"), tokens.join("app")).unwrap();
    };
    renew();
    let flags = &["--token", "tokens/app", "--no-bgjob", "--soft", "30s"];
    let mount = world.mount(MountSpec { name: "app", flags, ..MountSpec::default() });
    let mut worker = world.command(&["worker", "demo", "--region", MIRROR, "--token", "tokens/app"]);
    let _worker = Killed(worker.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    write_durably(&mount.join("before"), b"with the old keys").unwrap();
    world.wait_recoverable();
    for region in [PRIMARY, MIRROR] {
        let keys = format!("access_key=new-{region}\nsecret_key=another-secret\n");
        fs::write(world.dir().join(format!("secrets/{region}.json")), keys).unwrap();
        // After a restart the server surely refuses the old keys.
        world.kill_bucket(region);
        world.start_bucket(region);
    }
    renew();
    write_durably(&mount.join("after"), b"with the new keys").unwrap();
    world.wait_recoverable();
    assert_eq!(world.blocks(MIRROR).len(), 2);
    mount.unmount();
}

#[test]
fn the_units_let_services_read_keys_in_homes_and_write_buckets_that_are_directories() {
    let units = [
        include_str!("../../../../packaging/farshore-console.service"),
        include_str!("../../../../packaging/farshore-gateway@.service"),
        include_str!("../../../../packaging/farshore-node@.service"),
        include_str!("../../../../packaging/farshore-node-worker@.service"),
        include_str!("../../../../packaging/farshore-webdav@.service"),
        include_str!("../../../../packaging/farshore-worker@.service"),
    ];
    for unit in units {
        let protections: Vec<&str> = unit.lines().filter(|line| line.starts_with("Protect")).collect();
        assert_eq!(protections, ["ProtectHome=read-only", "ProtectSystem=full"]);
    }
}
