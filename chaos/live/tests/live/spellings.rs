//! All verbs take paths, buckets and files in the same spellings.

use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, fuse, process, topology};

const ONE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

fn run(world: &World, script: &str) {
    let ended = process::run(world.script(PRIMARY, &format!("set -x\n{script}")).current_dir(world.scratch("")), 8 * SOON);
    assert!(ended.status.success(), "{}{}", String::from_utf8_lossy(&ended.stdout), ended.stderr);
}

/// `$P` is the directory `/$N` of the volume, which is mounted at `near`.
const PATHS: &str = r#"mkdir -p near/$N/inner outside && echo one | tee near/$N/file >outside/object
farshore ls $P | grep inner
farshore cat $P/file | grep one
farshore stat $P/file
farshore info $P/file
farshore summary $P
farshore warmup near/$N
farshore cp outside/object $P/copy
farshore clone $P/file $P/clone
farshore sync outside/ $P/synced/
farshore sync $P/synced/ $URL/objects/ $KEYS
farshore import $URL/objects $P/imported --copy $KEYS
for made in copy clone synced/object imported/object; do farshore cat demo:/$N/$made | grep one; done
farshore wait $P/file --region eu-west --data
farshore locate $P/inner --only-in us-east
farshore quota set $P --capacity 3GiB
farshore quota get $P | grep /$N
farshore quota delete $P
farshore snapshot create $P $N
farshore snapshot restore $P/file $N --to $P/restored
farshore cat demo:/$N/restored | grep one
farshore rm $P/copy
farshore trash list $P | grep /$N/copy
farshore trash restore $P/copy
farshore stat demo:/$N/copy
farshore replication write-off $P/file --target eu-west --reason none
farshore token create $P --read-write --out $N.token
farshore token list demo | grep /$N
mkdir $N.mount && farshore mount $P $N.mount --background --no-bgjob && grep one $N.mount/file && farshore umount $N.mount
until farshore audit $P | grep "quota set.*/$N.*3.0 GiB"; do sleep 1; done
"#;

/// A name that is not UTF-8.
const BYTES: &str = r#"odd=$(printf 'caf\351') && mkdir near/$odd && touch near/$odd/file
farshore quota set near/$odd --inodes 77
farshore quota get demo:/$odd | grep 'caf.* 77 '
farshore quota set demo:/$odd/file --inodes 1 2>&1 | grep 'is no directory'
farshore quota delete demo --path /$odd
"#;

/// A path on a mount means what it means to the kernel.
const LINKS: &str = r#"ln -s /named near/dangling && ln -s named near/link
for path in near/dangling/file near/dangling/ near/link/ near/named/. near/named/inner/.. "$(realpath near)"; do
  if farshore rm -r $path; then exit 1; fi
done
farshore rm near/dangling near/link
farshore cat demo:/named/file
"#;

#[test]
fn each_verb_takes_a_volume_s_path_and_a_path_on_a_mount() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(ONE) + "audit = { keep = \"1d\" }\n");
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    std::os::unix::fs::symlink(mount.path(), world.scratch("").join("near")).unwrap();
    let (url, [access, secret]) = crate::juicefs::bucket_of(&world);
    let bucket = format!("URL={url} KEYS='--access-key={access} --secret-key={secret}'");
    run(&world, &format!("{bucket} N=named P=demo:/named\n{PATHS}N=mounted P=near/mounted\n{PATHS}{BYTES}{LINKS}"));
}

/// `$URL` is the address of a bucket, as JuiceFS writes it.
const BUCKETS: &str = r#"mkdir out && echo one >out/one
printf '# from Windows\r\naccess_key = "%s"\r\nsecret_key = "%s"\r\n' "$ACCESS" "$SECRET" | iconv -t UTF-16 >keys
number=0
for keys in '--credentials keys' '--credentials file=keys' "--access-key=$ACCESS --secret-key=$SECRET"; do
  number=$((number + 1))
  farshore sync out/ $URL/out$number/ $keys
  farshore import $URL/out$number demo:/in$number --copy $keys
  farshore cat demo:/in$number/one | grep one
done
farshore replication enable demo --target third --bucket $URL/third --access-key="$ACCESS" --secret-key="$SECRET"
[ "$(grep -cF -e "$SECRET" "$FARSHORE_TOPOLOGY")" = 0 ]
"#;

#[test]
fn each_verb_takes_the_same_addresses_and_credentials_of_a_bucket() {
    let (world, other) = (World::start(ONE), World::start(ONE));
    let (url, [access, secret]) = crate::juicefs::bucket_of(&other);
    run(&world, &format!("URL={url} ACCESS='{access}' SECRET='{secret}'\n{BUCKETS}"));
}

const FILES: &str = r#"echo one >one && farshore cp one demo:/one
farshore token create demo --read-write --out plain.token
cp "$FARSHORE_TOPOLOGY" plain.toml
for save in 'iconv -t UTF-16' 'iconv -t UTF-16BE' 'sed 1s/^/\xef\xbb\xbf/'; do
  for kind in token toml; do sed 's/$/\r/' plain.$kind | $save >saved.$kind; done
  farshore plan --topology saved.toml | grep 'as declared'
  env -u FARSHORE_DIR -u FARSHORE_TOPOLOGY farshore cat demo:/one --token saved.token | grep one
done
for flag in --topology --token; do
  if farshore plan $flag /dev/zero 2>said; then exit 1; fi
  grep 'more than 1048576 bytes' said
done
"#;

#[test]
fn topologies_and_tokens_are_read_as_windows_saves_them_and_within_a_bound() {
    run(&World::start(ONE), FILES);
}
