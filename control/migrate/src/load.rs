//! `farshore load`: plans, checks the blocks, makes the volume, and fills it. Each phase goes on where an earlier run has left it.

use crate::adopt::adopter;
use crate::blocks::{self, Destination, JuiceBlocks, Memory, OwnBlocks, retried};
use crate::error::{Result, blocking, of_bucket, of_work};
use crate::input::{Head, fingerprint};
use crate::juicefs::Setting;
use crate::plan::{Plan, SLICES, SliceRow};
use crate::primary::Primary;
use crate::renumber::Renumbering;
use crate::send::send;
use crate::spool::Reader;
use crate::target::Target;
use farshore_codec::Codec;
use farshore_control::internal::deployment::storage::{open_bucket, open_juicefs};
use farshore_control::internal::io_error;
use farshore_control::internal::text::bytes;
use farshore_control::progress::Unit;
use farshore_control::volumes::NewVolume;
use farshore_control::{Context, Deployment, Error};
use farshore_objects::BucketError;
use farshore_objects::foreign::{JuiceShards, JuiceVolume, Link};
use farshore_types::load::{LoadPlan, LoadState};
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{BucketId, Uuid, blocks_of, counted};
use farshore_wire::admin::{AdminCall, ClusterStatus};
use serde::Serialize;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The file that marks a directory as that of a load, and that a running one has locked.
const LOCK: &str = "farshore-load";
/// A dump keeps no block from being deleted.
const BLOCK_GONE: &str = "the block was lost, or was deleted since the dump after a change, a merge or a repack. \
                          Write a new dump, or restore a backup; only a backup keeps old blocks";

/// The options of [`load`].
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// The new volume. The bucket of its primary's region has the blocks of JuiceFS, or gets those of a volume of Farshore.
    /// The dump decides its compression and its encryption.
    pub volume: NewVolume,
    pub dump: PathBuf,
    /// The operator's word that JuiceFS's clients were stopped before the dump, and stay so.
    pub is_stopped: bool,
    /// Whether attributes that Farshore cannot keep are left out. Otherwise they are refused.
    pub drops_unsupported: bool,
    /// The file of the RSA key, if the dumped volume is encrypted.
    pub encryption_key: Option<PathBuf>,
    /// The directory in which `NAME.load` has the work until the load ends.
    pub directory: PathBuf,
}

/// The outcome of [`load`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Loaded {
    pub volume: String,
    /// What the volume has now.
    pub inodes: u64,
    pub bytes: u64,
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "volume {} is loaded: {}, {}", self.volume, counted(self.inodes, "inode"), bytes(self.bytes))
    }
}

/// Makes a volume from a dump of JuiceFS, whose blocks stay where they are, or from one of Farshore, whose blocks are copied. A volume that
/// the topology lacks is declared in the file from which [`farshore_control::Location::declared`] has read it. It can be repeated.
pub async fn load(deployment: &Deployment, options: &LoadOptions) -> Result<Loaded> {
    let (name, context) = (&options.volume.name, deployment.context.clone());
    // Refuses a wrong name or region at once.
    deployment.with_new_volume(&options.volume)?;
    let (path, drops) = (options.dump.clone(), options.drops_unsupported);
    let id = blocking(move || fingerprint(&path, drops, &context)).await?;
    let (mut existing, state) = existing(deployment, name, id).await?.unzip();
    let (state, work) = (state.flatten(), work_of(&options.directory, name));
    let _lock = claim(&work)?;
    let mut primary = match existing.take_if(|_| state.is_some_and(|state| state.is_finished())) {
        Some(primary) => primary,
        None => {
            let plan = plan(options, id, &work, &deployment.context).await?;
            let target = Target::of(deployment, options, &plan.head, existing.as_mut()).await?;
            Box::pin(Load { deployment, options, plan: &plan, work: &work, target: &target }.run(existing.zip(state))).await?
        }
    };
    fs::remove_dir_all(&work).map_err(of_work)?;
    let (inodes, bytes) = usage(&mut primary).await?;
    Ok(Loaded { volume: name.clone(), inodes, bytes })
}

async fn usage(primary: &mut Primary) -> Result<(u64, u64)> {
    let status: ClusterStatus = primary.call(&AdminCall::Status).await?.try_into()?;
    Ok(status.volume.map_or((0, 0), |volume| (volume.used_inodes, volume.used_bytes)))
}

/// The volume's primary and its load, if it was created. Refuses one that has other content.
async fn existing(deployment: &Deployment, name: &str, id: Uuid) -> Result<Option<(Primary, Option<LoadState>)>> {
    if !deployment.created_volumes(None)?.iter().any(|part| part.topology.volume(name).is_some()) {
        return Ok(None);
    }
    let mut primary = Primary::of(deployment, name)?;
    let state = primary.load(&AdminCall::LoadState).await?;
    let what = match state {
        Some(state) if state.plan.id != id => "was loaded from another dump, or with other options",
        None if usage(&mut primary).await?.0 > 1 => "is not empty",
        _ => return Ok(Some((primary, state))),
    };
    Err(Error::refused(
        format!("the volume {name} {what}"),
        format!("choose another name, or run `farshore destroy {name}` first"),
    ))
}

fn work_of(directory: &Path, volume: &str) -> PathBuf {
    directory.join(format!("{volume}.load"))
}

/// Removes the work that a broken-off load of a volume has left in a directory, if there is any. Refuses while that load runs.
pub fn discard_load(directory: &Path, volume: &str) -> Result<()> {
    let work = work_of(directory, volume);
    if !work.join(LOCK).exists() {
        return Ok(());
    }
    let _lock = claim(&work)?;
    fs::remove_dir_all(&work).map_err(|error| io_error("remove", &work, &error))
}

/// Makes or locks the directory of a load. It refuses any other directory, because it is removed in the end.
fn claim(work: &Path) -> Result<File> {
    let failed = |error| io_error("use", work, &error);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(work).map_err(failed)?;
    if !work.join(LOCK).exists() && work.read_dir().map_err(failed)?.next().is_some() {
        return Err(Error::refused(
            format!("{} is not the directory of a load", work.display()),
            "name another one with --work-dir",
        ));
    }
    let lock = File::create(work.join(LOCK)).map_err(failed)?;
    lock.try_lock().map_err(|_| Error::refused(format!("another load is at work in {}", work.display()), "wait for its end"))?;
    Ok(lock)
}

async fn plan(options: &LoadOptions, id: Uuid, work: &Path, context: &Context) -> Result<Plan> {
    let earlier = Plan::earlier(work, id).inspect(|_| context.note("this continues a load that was broken off"));
    let (dump, directory, own) = (options.dump.clone(), work.to_owned(), context.clone());
    let make = move || {
        for entry in directory.read_dir().map_err(of_work)?.flatten().filter(|entry| entry.file_name() != LOCK) {
            fs::remove_file(entry.path()).map_err(of_work)?;
        }
        Plan::make(&dump, id, &directory, &own)
    };
    let plan = match earlier {
        Some(plan) => Ok(plan),
        None => blocking(make).await,
    };
    let plan = plan.and_then(|plan| match plan.unsupported() {
        Some((what, lines)) if !options.drops_unsupported => {
            Err(Error::refused(what, format!("{lines}\nremove them and dump again, or leave them out with --drop-unsupported")))
        }
        Some((what, lines)) => {
            std::iter::once(&*format!("{what}; they are left out")).chain(lines.lines()).for_each(|line| context.note(line));
            Ok(plan)
        }
        None => Ok(plan),
    });
    // No later run has use for the work on a dump that is refused.
    plan.inspect_err(|_| drop(fs::remove_dir_all(work)))
}

struct Load<'a> {
    deployment: &'a Deployment,
    options: &'a LoadOptions,
    plan: &'a Plan,
    work: &'a Path,
    target: &'a Target,
}

impl Load<'_> {
    fn topology(&self) -> &Topology {
        &self.target.topology
    }

    /// The region whose bucket has the blocks.
    fn region(&self) -> &RegionSpec {
        let spec = self.topology().volume(&self.options.volume.name).expect("the target's topology declares the volume");
        self.topology().region(&spec.initial_primary).expect("the topology was checked")
    }

    fn task(&self, what: &str) -> farshore_control::progress::Task {
        self.deployment.context.task(what, Unit::Bytes, Some(self.plan.bytes))
    }

    async fn run(&self, begun: Option<(Primary, LoadState)>) -> Result<Primary> {
        let (Deployment { dir, context, .. }, name) = (self.deployment, &self.options.volume.name);
        let (slices, mut table) = (self.work.join(SLICES), self.work.join(format!("found-for-{}", self.region().name)));
        let (bucket, block_size) = (open_bucket(dir, self.topology(), self.region()).await?, self.plan.head.block_size());
        let (mut primary, state) = match &self.plan.head {
            Head::JuiceFs(setting) => {
                let (shards, volume) = (open_juicefs(dir, self.topology(), self.region()).await?, self.juice_volume(setting)?);
                let found = JuiceBlocks { shards: &shards, volume: &volume, context, memory: Memory::default() };
                self.check_juicefs(setting, &found).await?;
                let task = self.task("finding the checksums");
                blocks::pass((&slices, &table), block_size, task, |slice, block| found.evidence(slice, block)).await?;
                let begun = self.begin(begun).await?;
                // A link that exists may say that the objects are adopted.
                if retried(context, || Link::read(&*bucket, name)).await.map_err(of_bucket)?.is_none() {
                    let link = Link::new(volume);
                    retried(context, || link.write(&*bucket, name)).await.map_err(of_bucket)?;
                }
                begun
            }
            Head::Farshore(head) => {
                let fix = format!("one region must have the bucket of {}. If so, {BLOCK_GONE}", head.volume.name);
                let mut own = OwnBlocks {
                    buckets: vec![bucket.clone()],
                    volume: &head.volume.name,
                    context,
                    memory: Memory::default(),
                    fix,
                };
                for region in self.topology().regions().iter().filter(|region| region.name != self.region().name) {
                    own.buckets
                        .extend(open_bucket(dir, self.topology(), region).await.inspect_err(|error| context.note(&error.what)));
                }
                blocks::pass((&slices, &table), block_size, self.task("finding the blocks"), |slice, block| {
                    own.find(slice, block)
                })
                .await?;
                // Only a volume that is being loaded may get objects under ids that it has not issued (law 17).
                let (mut primary, state) = self.begin(begun).await?;
                own.fix = format!("run `farshore destroy {name}`, because {BLOCK_GONE}");
                table = self.work.join(format!("copied-to-{}", primary.record().await?.uuid));
                let ids = Renumbering::of_slices(&self.plan.head, &slices).map_err(of_work)?;
                let (codec, compression) = (&self.target.codec, head.volume.compression);
                let to = Destination { bucket: &*bucket, volume: name, ids, codec, compression };
                let copy = |slice, block| own.copy(slice, block, &to);
                blocks::pass((&slices, &table), block_size, self.task("copying the blocks"), copy).await?;
                (primary, state)
            }
        };
        send(&mut primary, self.plan, (self.work, &table), state.position).await?;
        Ok(primary)
    }

    fn juice_volume(&self, setting: &Setting) -> Result<JuiceVolume> {
        let (encoding, last) = (setting.encoding()?, self.plan.next_slice.saturating_sub(1));
        let too_many = || Error::refused("JuiceFS has issued too many slice ids for Farshore", "copy the volume's files instead");
        let (first, last) = encoding.id(0).zip(encoding.id(last)).ok_or_else(too_many)?;
        let (name, uuid) = (setting.name.clone(), setting.uuid.clone());
        Ok(JuiceVolume { name, uuid, hash_prefix: setting.hash_prefix, ids: first.0..last.0 + 1, is_adopted: false })
    }

    /// Checks that the region's bucket has the dumped volume, and that its first block can be decoded.
    async fn check_juicefs(&self, setting: &Setting, found: &JuiceBlocks<'_>) -> Result<()> {
        let (region, context) = (self.region(), &self.deployment.context);
        setting.check_stopped(self.options.is_stopped)?;
        setting.check_bucket(region)?;
        if let Some(other) = adopter(found.shards, &setting.name).await?.filter(|it| it.volume != self.options.volume.name) {
            let what =
                format!("the volume {} has adopted the objects of {}, and may have deleted some", other.volume, setting.name);
            return Err(Error::refused(what, format!("load a dump of {} instead", other.volume)));
        }
        let wrong_key =
            |what: &str| Error::invalid(format!("{what} does not open with this key"), "name the key of JuiceFS's volume");
        let name = JuiceShards::uuid_object(&setting.name);
        match retried(context, || found.shards.of(&name).get(&name)).await {
            // Early versions of JuiceFS wrote none.
            Err(BucketError::NotFound { .. }) => {}
            Err(error) => return Err(of_bucket(error)),
            Ok((mut uuid, _)) => {
                if let (Some(cipher), Codec::Encrypted(key)) = (setting.encoding()?.cipher, &self.target.codec) {
                    uuid = key.open_foreign(cipher, &uuid).map_err(|_| wrong_key(&name))?;
                }
                if uuid.trim_ascii() != setting.uuid.as_bytes() {
                    let what = format!("{} in the bucket of {} is another volume than the dumped one", setting.name, region.name);
                    return Err(Error::refused(what, "compare the dump's UUID with `juicefs status`"));
                }
            }
        }
        let first = Reader::<SliceRow>::open(&self.work.join(SLICES)).and_then(|mut slices| slices.next().transpose());
        let Some(slice) = first.map_err(of_work)? else { return Ok(()) };
        let block = blocks_of(slice.id, slice.size, setting.block_size()).next().expect("a slice has at least one byte");
        let ((crc32c, _), name) = (found.evidence(slice.into(), block).await?, found.name(block));
        let (stored, _) = retried(context, || found.shards.of(&name).get(&name)).await.map_err(of_bucket)?;
        self.target.codec.decode(block, crc32c, &stored).map(drop).map_err(|_| match self.target.codec.is_encrypted() {
            true => wrong_key(&name),
            false => Error::refused(format!("{name} is not compressed as the dump says"), "check the volume with `juicefs fsck`"),
        })
    }

    /// Creates the volume, and closes it to clients, unless an earlier run has.
    async fn begin(&self, begun: Option<(Primary, LoadState)>) -> Result<(Primary, LoadState)> {
        if let Some(begun) = begun {
            return Ok(begun);
        }
        let (Target { topology, keyring, .. }, new) = (self.target, &self.options.volume);
        self.deployment.context.next_step();
        let record = Box::pin(self.deployment.add_volume_as(new, topology.clone(), keyring.clone())).await?;
        let lacking =
            || Error::refused(format!("the volume has no region {} any more", self.region().name), "choose another name");
        let origin = record.region(&self.region().name).map(|it| BucketId { region: it.id, incarnation: it.incarnation });
        let Plan { id, records, next_ino, next_slice, .. } = *self.plan;
        let plan = LoadPlan { id, origin: origin.ok_or_else(lacking)?, records, next_ino, next_slice };
        let mut declared = self.deployment.clone();
        declared.topology = topology.clone();
        let mut primary = Primary::of(&declared, &new.name)?;
        let refused = |error: Error| Error { fix: format!("{}\nload into a name that is new", error.fix), ..error };
        let state = primary.load(&AdminCall::LoadBegin { plan }).await.map_err(refused)?;
        Ok((
            primary,
            state.ok_or_else(|| Error::unavailable("a failover has undone the beginning of the load", "repeat the command"))?,
        ))
    }
}
