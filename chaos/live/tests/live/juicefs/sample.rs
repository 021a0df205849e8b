//! Generates a volume `old` as JuiceFS would store it: its objects, its JSON dump, and a local tree with the same files.

use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{Random, World, process};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

const BLOCK: usize = 64 << 10;
const CHUNK: u64 = 64 << 20;
const TRASH: u64 = 0x7FFF_FFFF_1000_0000;
const UUID: &str = "5f0c3a52-8d1e-4b7a-9c44-0e6f2d9b7a13";
/// The key of every encrypted object.
const SECRET: [u8; 32] = [7; 32];
/// The content of the block that no file has.
pub const GARBAGE: &[u8] = b"left behind by a client that was killed";

#[derive(Clone, Copy, Default)]
pub struct Format {
    pub compression: &'static str,
    pub hash_prefix: bool,
    /// With `key.pem` in the world's directory.
    pub is_encrypted: bool,
    pub trash_days: u32,
}

/// A place in a file, a slice, an offset in it, and a length. The slice 0 is zeros.
type Extent = (u64, u64, usize, usize);

pub struct Sample<'a> {
    world: &'a World,
    format: Format,
    wrapped_key: Vec<u8>,
    random: Random,
    slices: BTreeMap<u64, Vec<u8>>,
    inodes: u64,
    /// The tree that a load must give.
    pub expected: PathBuf,
    pub dump: Value,
}

/// The address of the primary's bucket, and its two keys.
pub fn bucket_of(world: &World) -> (String, [String; 2]) {
    let topology = fs::read_to_string(world.scratch("").join("topology.toml")).unwrap();
    let address = topology.split_once("embedded://us-east\", listen = \"").unwrap().1.split('"').next().unwrap();
    let keys: Value = serde_json::from_slice(&fs::read(world.dir().join("secrets/us-east.json")).unwrap()).unwrap();
    (format!("http://{address}/{PRIMARY}"), ["access_key", "secret_key"].map(|key| keys[key].as_str().unwrap().to_owned()))
}

#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    process::succeed(command, 60 * SOON)
}

pub fn make_key(world: &World, name: &str) {
    let line = format!("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out {name}");
    succeed(Command::new("openssl").args(line.split(' ')).current_dir(world.scratch("")));
}

fn wrap_key(world: &World) -> Vec<u8> {
    make_key(world, "key.pem");
    fs::write(world.scratch("").join("secret"), SECRET).unwrap();
    let options = ["padding_mode:oaep", "oaep_md:sha256", "mgf1_md:sha256", "oaep_label:6b657973"];
    let mut command = Command::new("openssl");
    command.args("pkeyutl -encrypt -inkey key.pem -in secret".split(' ')).current_dir(world.scratch(""));
    succeed(
        command
            .args(options.iter().flat_map(|option| ["-pkeyopt".to_owned(), format!("rsa_{option}")]))
            .args(["-out", "wrapped"]),
    );
    fs::read(world.scratch("").join("wrapped")).unwrap()
}

impl<'a> Sample<'a> {
    /// Puts the objects into the primary's bucket, and writes `old.json`.
    pub fn stored(world: &'a World, format: Format) -> Sample<'a> {
        let (expected, wrapped_key) = (world.scratch("expected"), if format.is_encrypted { wrap_key(world) } else { vec![] });
        let (random, slices) = (Random::new(1), BTreeMap::new());
        let mut sample = Sample { world, format, wrapped_key, random, slices, inodes: 0, expected, dump: Value::Null };
        let (tree, trash) = (sample.tree(), sample.trash());
        sample.slices.insert(2_000_000, GARBAGE.to_vec());
        let quotas = json!({ tree["entries"]["dir"]["attr"]["inode"].to_string(): { "maxSpace": 1 << 30, "maxInodes": 100 } });
        let setting = json!({
            "Name": "old", "UUID": UUID, "Storage": "s3", "BlockSize": BLOCK >> 10, "Compression": format.compression,
            "HashPrefix": format.hash_prefix, "TrashDays": format.trash_days, "MetaVersion": 1,
            "EncryptKey": if format.is_encrypted { "removed" } else { "" },
        });
        let counters = json!({ "nextInodes": sample.inodes + 1, "nextChunk": 2_000_001 });
        sample.dump = json!({ "Setting": setting, "Counters": counters, "Quotas": quotas, "FSTree": tree, "Trash": trash });
        sample.write("old.json", &sample.dump);
        sample.upload();
        if let Some(directory) = std::env::var_os("FARSHORE_JUICEFS_COPY") {
            sample.copy_to(directory.as_ref());
        }
        sample
    }

    /// Saves the objects, the dump, the key and the expected tree for the scripts in `chaos/samples`.
    fn copy_to(&self, directory: &Path) {
        fs::create_dir_all(directory).unwrap();
        let mut command = Command::new("cp");
        command.args(["-a", "old.json", "expected"]).args(self.format.is_encrypted.then_some("key.pem"));
        succeed(command.arg(self.world.bucket_dir(PRIMARY).join("old")).arg(directory).current_dir(self.world.scratch("")));
    }

    pub fn write(&self, name: &str, dump: &Value) {
        fs::write(self.world.scratch("").join(name), dump.to_string()).unwrap();
    }

    /// Returns the id of a new slice, whose bytes can be compressed. The ids are far apart.
    fn slice(&mut self, size: usize) -> u64 {
        let id = 1 + 9_973 * self.slices.len() as u64;
        self.slices.insert(id, self.random.bytes(size.div_ceil(8)).iter().flat_map(|byte| [*byte; 8]).take(size).collect());
        id
    }

    pub fn attr(&mut self, kind: &str, length: u64) -> Value {
        self.inodes += 1;
        let mode = if kind == "directory" { 0o755 } else { 0o640 };
        json!({ "inode": self.inodes, "type": kind, "mode": mode, "length": length, "mtime": 981_173_106, "mtimensec": 123 })
    }

    fn file(&mut self, path: &[u8], length: u64, extents: &[Extent]) -> Value {
        let (file, mut chunks) = (File::create(self.expected.join(OsStr::from_bytes(path))).unwrap(), BTreeMap::new());
        for &(place, id, off, len) in extents {
            let slice = self.slices.get(&id).cloned().unwrap_or_else(|| vec![0; len]);
            file.write_all_at(&slice[off..off + len], place).unwrap();
            let extent = json!({ "id": id, "pos": place % CHUNK, "size": slice.len(), "off": off, "len": len });
            chunks.entry(place / CHUNK).or_insert_with(Vec::new).push(extent);
        }
        file.set_len(length).and_then(|()| file.set_permissions(Permissions::from_mode(0o640))).unwrap();
        let chunks: Vec<_> = chunks.into_iter().map(|(index, slices)| json!({ "index": index, "slices": slices })).collect();
        json!({ "attr": self.attr("regular", length), "chunks": chunks })
    }

    fn tree(&mut self) -> Value {
        let (root, directory) = (self.attr("directory", 4096), self.expected.join("dir"));
        fs::create_dir(&directory).and_then(|()| fs::set_permissions(&directory, Permissions::from_mode(0o755))).unwrap();
        let [large, patch, small, odd] = [200_000, 3000, 10, 77].map(|size| self.slice(size));
        let crowd: Vec<Extent> = (0..70).map(|at| (at * 100, self.slice(100), 0, 100)).collect();
        let mut entries = Map::new();
        let files: [(&str, u64, &[Extent]); 7] = [
            ("large", 200_000, &[(0, large, 0, 200_000)]),
            ("clone", 200_000, &[(0, large, 0, 200_000), (65_000, patch, 0, 3000), (100, 0, 0, 50)]),
            ("part", 90_000, &[(5, large, 60_000, 80_000)]),
            ("cut", 1000, &[(0, patch, 0, 3000)]),
            ("crowded", 7000, &crowd),
            ("empty", 0, &[]),
            ("small", 10, &[(0, small, 0, 10)]),
        ];
        entries.extend(files.map(|(name, length, extents)| (name.to_owned(), self.file(name.as_bytes(), length, extents))));
        entries["small"]["xattrs"] = json!([{ "name": "user.note", "value": "a%00%FF" }]);
        entries["large"]["posix_acl_access"] =
            json!({ "owner": 6, "group": 4, "other": 0, "mask": 4, "users": [{ "id": 77, "perm": 4 }], "groups": null });
        fs::hard_link(self.expected.join("small"), directory.join("second")).unwrap();
        std::os::unix::fs::symlink("../a b", directory.join("link")).unwrap();
        let inside = json!({
            "second": entries["small"],
            "link": { "attr": self.attr("symlink", 6), "symlink": "../a%20b" },
            "%FF%0A%22%25東": self.file(b"dir/\xff\n\"%\xe6\x9d\xb1", 77, &[(0, odd, 0, 77)]),
        });
        entries.insert("dir".to_owned(), json!({ "attr": self.attr("directory", 4096), "entries": inside }));
        json!({ "attr": root, "entries": entries })
    }

    /// It has `/removed`, if the volume has a trash.
    fn trash(&mut self) -> Value {
        if self.format.trash_days == 0 {
            return Value::Null;
        }
        let id = self.slice(500);
        let (file, hour) = (self.file(b"../removed", 500, &[(0, id, 0, 500)]), jiff::Timestamp::now().strftime("%Y-%m-%d-%H"));
        let directory =
            |number: u64, entries: Value| json!({ "attr": { "inode": TRASH + number, "type": "directory" }, "entries": entries });
        directory(0, json!({ hour.to_string(): directory(1, json!({ format!("1-{}-removed", self.inodes): file })) }))
    }

    fn encrypted(&mut self, mut data: Vec<u8>) -> Vec<u8> {
        if !self.format.is_encrypted {
            return data;
        }
        let (key, nonce) = (LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &SECRET).unwrap()), self.random.bytes(12));
        key.seal_in_place_append_tag(Nonce::try_assume_unique_for_key(&nonce).unwrap(), Aad::empty(), &mut data).unwrap();
        [&(self.wrapped_key.len() as u16).to_be_bytes()[..], &[12], &self.wrapped_key, &nonce, &data].concat()
    }

    /// Only the objects of slices with even ids get their checksums, as if an early version had written the others.
    fn upload(&mut self) {
        let mut objects = vec![("juicefs_uuid".to_owned(), self.encrypted(UUID.into()), false)];
        for (id, slice) in self.slices.clone() {
            let directory = match self.format.hash_prefix {
                true => format!("{:02X}/{}", id % 256, id / 1_000_000),
                false => format!("{}/{}", id / 1_000_000, id / 1000),
            };
            for (index, block) in slice.chunks(BLOCK).enumerate() {
                let packed = match self.format.compression {
                    "lz4" => lz4_flex::block::compress(block),
                    "zstd" => zstd::bulk::compress(block, 1).unwrap(),
                    _ => block.to_vec(),
                };
                objects.push((format!("chunks/{directory}/{id}_{index}_{}", block.len()), self.encrypted(packed), id % 2 == 0));
            }
        }
        let ((url, keys), files, mut command) = (bucket_of(self.world), self.world.scratch("objects"), Command::new("curl"));
        for (number, (name, data, has_checksum)) in objects.into_iter().enumerate() {
            fs::write(files.join(number.to_string()), &data).unwrap();
            command.args((number > 0).then_some("--next"));
            command.args([
                "-sSf",
                "--fail-early",
                "--noproxy",
                "*",
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
                "--user",
                &keys.join(":"),
            ]);
            command.args([
                "-H",
                "x-amz-content-sha256: UNSIGNED-PAYLOAD",
                "-T",
                &number.to_string(),
                &format!("{url}/old/{name}"),
            ]);
            command.args(has_checksum.then(|| format!("-Hx-amz-meta-crc32c: {}", crc32c::crc32c(&data))));
        }
        succeed(command.current_dir(files));
    }
}
