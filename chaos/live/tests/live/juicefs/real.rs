//! Volumes that JuiceFS itself has written, on Redis. `JUICEFS` names its program: `./verify --all juicefs`.

use super::sample::{bucket_of, make_key, succeed};
use super::{PLACES, SMALL, mount, objects, refused, world_without_demo};
use farshore_clouds::Cloud;
use farshore_live::process::Running;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, fuse, sample, topology, tree, wait_for};
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// What the samples' tree lacks.
const MORE: &str = r#"
import os, struct
def acl(*entries): return struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *entry) for entry in entries)
value = acl((1, 7, -1), (2, 5, 77), (4, 5, -1), (8, 1, 88), (16, 5, -1), (32, 0, -1))
os.setxattr('blocks', 'system.posix_acl_access', value)
os.setxattr('deep', 'system.posix_acl_default', value)
os.setxattr('small', 'user.bytes', bytes(range(256)))
os.setxattr('many', 'trusted.größe', b'%41')
with open('blocks', 'rb') as source, open('part', 'wb') as part:
    os.copy_file_range(source.fileno(), part.fileno(), 150000, 70000, 11)
"#;
const XATTRS: &str = "
import os
for name in ['blocks', 'deep', 'small', 'many']:
    print(name, [(key, os.getxattr(name, key)) for key in sorted(os.listxattr(name))])
";

struct JuiceFs<'a> {
    world: &'a World,
    port: u16,
    /// Those of the bucket.
    keys: [String; 2],
    _redis: Running,
}

impl<'a> JuiceFs<'a> {
    fn start(world: &'a World) -> JuiceFs<'a> {
        JuiceFs::with_keys(world, bucket_of(world).1)
    }

    fn with_keys(world: &'a World, keys: [String; 2]) -> JuiceFs<'a> {
        let (port, mut command) = (world.free_port(), Command::new("redis-server"));
        command.args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()]).current_dir(world.scratch(""));
        let redis = Running(command.stdout(Stdio::null()).spawn().expect("install redis-server"));
        wait_for("Redis to listen", SOON, || TcpStream::connect(("127.0.0.1", port)).ok());
        JuiceFs { world, port, keys, _redis: redis }
    }

    /// `META1` and `META2` in the line stand for two databases.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(std::env::var_os("JUICEFS").expect("JUICEFS must name the program of JuiceFS"));
        let [access, secret] = &self.keys;
        command
            .envs([("ACCESS_KEY", access), ("SECRET_KEY", secret)])
            .envs([("no_proxy", "*"), ("AWS_EC2_METADATA_DISABLED", "true")]);
        command.arg("--no-agent").args(line.replace("META", &format!("redis://127.0.0.1:{}/", self.port)).split_whitespace());
        // A mount is one process then.
        command.env("JFS_SUPERVISOR", "test").current_dir(self.world.scratch(""));
        command
    }

    #[track_caller]
    fn run(&self, line: &str) {
        succeed(&mut self.command(line));
    }

    fn mounted<T>(&self, database: &str, work: impl FnOnce(&Path) -> T) -> T {
        let (point, logs) = (self.world.scratch("juicefs"), self.world.scratch("logs"));
        let line = format!(
            "mount {database} juicefs --enable-xattr --enable-ioctl --no-usage-report --backup-meta 0 --cache-size 0 --cache-dir memory"
        );
        let mut child = Running(self.command(&line).stderr(fs::File::create(logs.join("juicefs.log")).unwrap()).spawn().unwrap());
        wait_for("the mount of JuiceFS", SOON, || point.join(".config").metadata().ok());
        let result = work(&point);
        // Another namespace may hold a copy of the mount.
        fuse::abort(fuse::mounted_on(&point).unwrap().connection);
        fuse::detach(&point);
        wait_for("JuiceFS to end", SOON, || child.0.try_wait().unwrap());
        result
    }

    /// Loads a dump of Farshore, and returns the listing of its files.
    fn loaded(&self, dump: &str) -> String {
        self.run(&format!("load META2 {dump}"));
        self.run(&format!("config META2 --access-key {} --secret-key {}", self.keys[0], self.keys[1]));
        self.mounted("META2", listing)
    }

    /// Makes the volume `old` with all kinds of files. Returns their listing, with the contents that a local file system gives them.
    fn filled(&self, bucket: &str, flags: &str) -> String {
        self.run(&format!("format --storage s3 --bucket {bucket} --block-size 64K --enable-acl --inodes 5004 {flags} META1 old"));
        self.mounted("META1", |root| {
            write_tree(root);
            self.run("clone -p juicefs/tree/overwritten juicefs/tree/clone");
            self.run("compact juicefs/tree/appended");
            for quota in ["--path /tree/many --inodes 5001", "--uid 1234 --inodes 5002", "--gid 500 --inodes 5003"] {
                self.run(&format!("quota set META1 {quota}"));
            }
            fs::write(root.join("fixed"), "").unwrap();
            succeed(Command::new("chattr").arg("+i").arg(root.join("fixed")));
        });
        let local = self.world.scratch("local");
        write_tree(&local);
        fs::copy(local.join("tree/overwritten"), local.join("tree/clone")).unwrap();
        let content = |line: &str| line.split(' ').find(|field| field.starts_with("content=")).unwrap_or_default().to_owned();
        let (theirs, local) = (self.mounted("META1", listing), listing(&local));
        assert_eq!(theirs.lines().count(), local.lines().count());
        theirs.lines().zip(local.lines()).map(|(line, local)| line.replace(&content(line), &content(local)) + "\n").collect()
    }
}

fn write_tree(root: &Path) {
    sample::write_tree(&root.join("tree"));
    succeed(Command::new("python3").args(["-c", MORE]).current_dir(root.join("tree")));
    // JuiceFS counts the name that this file has in the trash as a link.
    fs::remove_file(root.join("tree/outlived")).unwrap();
}

/// The two file systems give directories other sizes.
fn listing(root: &Path) -> String {
    let tree: PathBuf = root.join("tree");
    let of_line = |line: &str| {
        line.split(' ').filter(|it| !(line.contains(" mode=d") && it.starts_with("size="))).collect::<Vec<_>>().join(" ")
    };
    let xattrs = succeed(Command::new("python3").args(["-c", XATTRS]).current_dir(&tree));
    sample::list(&tree).lines().map(|line| of_line(line) + "\n").collect::<String>() + &xattrs
}

#[track_caller]
fn assert_same(one: &str, other: &str) {
    let different = sample::differences(one, other, &["atime="]);
    assert!(different.is_empty() && one.lines().count() > 80, "{}", different.join("\n"));
}

/// Loads a volume, reads it in both regions, changes it, and goes back to JuiceFS.
fn there_and_back(flags: &str, dump: &str) {
    let world = world_without_demo();
    let (juicefs, run) = (JuiceFs::start(&world), |line: &str| world.operate(PRIMARY, line));
    make_key(&world, "key.pem");
    let listed = juicefs.filled(&bucket_of(&world).0, flags);
    juicefs.run(&format!("dump META1 {dump}"));
    let (before, key) = (objects(&world), if flags.contains("key.pem") { "--encrypt-rsa-key key.pem" } else { "" });
    run(&format!("load demo {} --confirm-stopped {PLACES} {key}", dump.split(' ').next().unwrap())).done();
    let near = mount(&world, "near", PRIMARY);
    assert_same(&listed, &listing(near.path()));
    let quotas = run("quota list demo --json").done().text();
    assert!(["/tree/many", "5001", "5002", "5003", "5004"].iter().all(|word| quotas.contains(word)), "{quotas}");
    assert_eq!(fs::remove_file(near.join("fixed")).unwrap_err().raw_os_error(), Some(libc::EPERM));
    world.worker(MIRROR);
    world.wait_recoverable();
    assert_same(&listed, &listing(mount(&world, "far", MIRROR).path()));
    run("fsck demo").done();
    if key.is_empty() {
        run("dump demo back.json --format juicefs").done();
        assert_same(&listed, &juicefs.loaded("back.json"));
    }
    run("trash restore demo:/tree/removed").done();
    assert_eq!(run("cat demo:/tree/removed").done().stdout.len(), 70_000);
    fs::remove_dir_all(near.join("tree")).unwrap();
    fs::write(near.join("new"), "written by Farshore").unwrap();
    refused(
        &world,
        "dump demo later.json --format juicefs",
        if key.is_empty() { "/new: written since the load" } else { "encrypted" },
    );
    run("trash empty demo --yes").done();
    run("gc demo --delete").done();
    assert!(objects(&world) == before);
    succeed(juicefs.command("gc META1 --delete").env("JFS_GC_SKIPPEDTIME", "0"));
    juicefs.run("fsck META1");
    run("fsck demo").done();
    assert_eq!(run("cat demo:/new").done().text(), "written by Farshore");
}

#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn a_plain_volume_from_json() {
    there_and_back("", "old.json");
}

#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn lz4_and_a_hash_prefix_from_a_binary_dump() {
    there_and_back("--compress lz4 --hash-prefix", "old.bin --binary");
}

#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn zstd_and_aes_from_compressed_json() {
    there_and_back("--compress zstd --encrypt-rsa-key key.pem", "old.json.gz");
}

#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn chacha20_from_a_compressed_binary_dump() {
    there_and_back("--encrypt-rsa-key key.pem --encrypt-algo chacha20-rsa", "old.bin.zstd --binary");
}

#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn a_volume_of_farshore_goes_to_juicefs() {
    let world = World::start_from(|| topology::with_trash(SMALL));
    let (juicefs, near) = (JuiceFs::start(&world), mount(&world, "near", PRIMARY));
    write_tree(near.path());
    world.operate(PRIMARY, "dump demo demo.json.gz --format juicefs").done();
    assert_same(&listing(near.path()), &juicefs.loaded("demo.json.gz"));
}

/// The buckets are those of moto, an emulator of S3.
#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn three_shards() {
    let amazon = Cloud::amazon();
    let (url, address) = (amazon.url_at(amazon.address(), "shard-%d"), amazon.address());
    succeed(Command::new("curl").args(["-sSf", "--noproxy", "*", "-XPUT", &format!("http://{address}/shard-[0-2]")]));
    let world = World::start_from(|| {
        let made = topology::made(SMALL);
        let embedded = made.lines().find(|line| line.contains("embedded://us-east")).unwrap();
        made.replace(
            embedded,
            &format!("bucket = {{ url = {url:?}, shards = 3, credentials = {{ file = {:?} }} }}", amazon.keys_file()),
        )
    });
    let (juicefs, run) =
        (JuiceFs::with_keys(&world, ["any", "keys"].map(str::to_owned)), |line: &str| world.operate(PRIMARY, line));
    let listed = juicefs.filled(&format!("http://{address}/shard-%d"), "--shards 3");
    juicefs.run("dump META1 old.json");
    run("load demo old.json --confirm-stopped").done();
    assert_same(&listed, &listing(mount(&world, "near", PRIMARY).path()));
    world.worker(MIRROR);
    world.wait_recoverable();
    run("fsck demo").done();
    run("dump demo back.json --format juicefs").done();
    assert_same(&listed, &juicefs.loaded("back.json"));
}

#[test]
#[ignore = "needs JuiceFS: ./verify --all juicefs"]
fn many_files_of_which_most_are_clones() {
    let files = std::env::var("FARSHORE_FILES").map_or(100_000, |files| files.parse().unwrap());
    let (world, clones) = (world_without_demo(), files / 1000);
    let juicefs = JuiceFs::start(&world);
    juicefs.run(&format!("format --storage s3 --bucket {} META1 old", bucket_of(&world).0));
    tree::write(&world.scratch("expected"), 1000, 3000, 1);
    juicefs.mounted("META1", |root| {
        tree::write(&root.join("0"), 1000, 3000, 1);
        (1..clones).for_each(|clone| juicefs.run(&format!("clone -p juicefs/0 juicefs/{clone}")));
    });
    juicefs.run("dump META1 old.bin --binary");
    let loaded = world.operate(PRIMARY, &format!("load demo old.bin --confirm-stopped {PLACES} --json")).done().json();
    assert_eq!(loaded["inodes"], 1 + clones * 1008);
    for clone in 0..clones {
        tree::assert_equal(&world.scratch("expected"), &mount(&world, "near", PRIMARY).join(clone.to_string()));
    }
    world.operate(PRIMARY, "fsck demo").done();
}
