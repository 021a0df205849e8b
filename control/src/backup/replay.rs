//! Rebuilds the metadata of a past moment on this machine: loads the last checkpoint before that moment, and replays the log.

mod zones;

use super::state::State;
use crate::{Deployment, Error};
use bytes::Bytes;
use farshore_backup::{Catalogue, Checkpoint, Entries, Segment, keyring_object};
use farshore_changelog::extend;
use farshore_codec::Codec;
use farshore_meta::kv::{KvWrite, Lmdb, Store};
use farshore_meta::{Header, Stamped};
use farshore_objects::{Bucket, BucketError};
use farshore_types::zone::Cut;
use farshore_types::{MACHINE_VERSION, rfc3339};
use std::io::{BufReader, Seek, Write};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The metadata of a moment, in temporary files.
pub struct Moment {
    pub store: State,
    /// That of zone 0, like the checkpoint.
    pub header: Header,
    /// Whether the backup continues past the moment, which proves that no earlier entry is missing.
    pub is_exact: bool,
    /// The checkpoint that the replay began with.
    pub checkpoint: Checkpoint,
    /// Decodes the volume's blocks.
    pub codec: Codec,
}

/// Where a replay ends.
#[derive(Clone, Copy)]
pub enum Until {
    /// After the last entry whose time is at most this.
    Time(u64),
    /// After the entry `index` of a history. Without `failovers`, that is the history of the checkpoint with this time.
    Entry { checkpoint_us: u64, failovers: Option<u32>, index: u64 },
}

/// Where the replay of one zone ends.
#[derive(Clone, Copy)]
enum End {
    /// In zone 0.
    Asked(Until),
    /// In a further zone: when it has entered this cut or a later one.
    Cut(Cut),
}

impl Until {
    /// The checkpoint with which the replay begins.
    pub fn start(self, catalogue: &Catalogue) -> Option<Checkpoint> {
        match self {
            Until::Entry { failovers: Some(failovers), index, .. } => catalogue.checkpoint_up_to(failovers, index),
            _ => catalogue.before(self.time_us()),
        }
    }

    /// Whether a state's last entry is itself the end, so that the log after it does not matter.
    fn is_reached(self, header: &Header) -> bool {
        match self {
            Until::Time(time_us) => header.time.0 == time_us,
            Until::Entry { index, .. } => header.index.0 == index,
        }
    }

    pub fn time_us(self) -> u64 {
        let (Until::Time(time_us) | Until::Entry { checkpoint_us: time_us, .. }) = self;
        time_us
    }
}

impl End {
    /// Whether the entry that follows the state with this header lies beyond the end.
    fn excludes(self, header: &Header, entry_us: u64) -> bool {
        match self {
            End::Asked(Until::Time(time_us)) => entry_us > time_us,
            End::Asked(Until::Entry { index, .. }) => header.index.0 >= index,
            End::Cut(cut) => header.zones.is_some_and(|own| own.entered.cut >= cut),
        }
    }
}

/// Opens the volume's key by the keyring in a backup, if that has one.
async fn codec(deployment: &Deployment, bucket: &dyn Bucket, volume: &str) -> Result<Codec, Error> {
    let name = keyring_object(volume);
    let failed =
        |why: String| Error::failed(format!("cannot read {name} in {}: {why}", bucket.url()), "try another bucket with --from");
    let keyring = match bucket.get(&name).await {
        Err(BucketError::NotFound { .. }) => return Ok(Codec::Plain),
        found => serde_json::from_slice(&found.map_err(|error| failed(error.to_string()))?.0),
    };
    Ok(Codec::Encrypted(deployment.unlock(volume, &keyring.map_err(|error| failed(error.to_string()))?)?.into()))
}

fn failed(what: String) -> Error {
    Error::failed(what, "`farshore backup` shows which times each bucket has")
}

pub async fn moment(
    deployment: &Deployment,
    bucket: &dyn Bucket,
    catalogue: &Catalogue,
    volume: &str,
    until: Until,
) -> Result<Moment, Error> {
    let first = first_zone(deployment, bucket, catalogue, volume, until).await?;
    let whole = zones::complete(bucket, catalogue, volume, first).await;
    whole.map_err(|error| failed(format!("cannot restore from {}: {error}", bucket.url())))
}

async fn first_zone(
    deployment: &Deployment,
    bucket: &dyn Bucket,
    catalogue: &Catalogue,
    volume: &str,
    until: Until,
) -> Result<Moment, Error> {
    let at_us = until.time_us();
    let none = || {
        failed(format!(
            "{} has no backup of {volume} from {} or before",
            bucket.url(),
            rfc3339(at_us.min(farshore_wire::wall_us()))
        ))
    };
    let checkpoint = until.start(catalogue).ok_or_else(none)?;
    let (all, dated) = (catalogue.after(checkpoint), catalogue.dated_after(checkpoint));
    let meets_wrong_clock = matches!(until, Until::Time(time_us) if time_us < u64::MAX) && dated.len() < all.len();
    let known_us = dated.iter().map(|segment| segment.time_us).fold(checkpoint.time_us, u64::max);
    if meets_wrong_clock && known_us < at_us {
        let known = rfc3339(known_us);
        return Err(failed(format!("a clock was wrong after {known}, so it is not known which changes came before this moment")));
    }
    let segments = if meets_wrong_clock { dated } else { all };
    let moment =
        replay((bucket, codec(deployment, bucket, volume).await?), &segments, volume, checkpoint, End::Asked(until)).await;
    let moment = moment.map_err(|error| failed(format!("cannot restore from {}: {error}", bucket.url())))?;
    let next = catalogue.checkpoints.range(checkpoint..).nth(1).filter(|next| next.failovers == checkpoint.failovers);
    match next {
        _ if meets_wrong_clock || (next.is_some() && until.is_reached(&moment.header)) => Ok(Moment { is_exact: true, ..moment }),
        Some(next) if !moment.is_exact && next.index > moment.header.index.0 => Err(failed(format!(
            "{} has no log between {} and {}",
            bucket.url(),
            rfc3339(moment.header.time.0),
            rfc3339(next.time_us)
        ))),
        _ => Ok(Moment { is_exact: moment.is_exact || next.is_some(), ..moment }),
    }
}

async fn replay(
    (bucket, codec): (&dyn Bucket, Codec),
    segments: &[Segment],
    volume: &str,
    checkpoint: Checkpoint,
    end: End,
) -> Result<Moment, Failure> {
    let directory = tempfile::Builder::new().prefix("farshore-restore-").tempdir()?;
    let store = match end {
        End::Asked(_) => Lmdb::open(directory.path())?,
        End::Cut(_) => Lmdb::open_within(directory.path(), zones::STORE_BYTES_MAX)?,
    };
    let mut dump = tempfile::tempfile_in(directory.path())?;
    // The open files need no names, and without them a killed restore leaves nothing behind.
    drop(directory);
    let parts: u32 = std::str::from_utf8(&bucket.get(&checkpoint.name(volume, None)).await?.0)?.parse()?;
    for part in 0..parts {
        dump.write_all(&get(bucket, &codec, &checkpoint.name(volume, Some(part))).await?)?;
    }
    dump.rewind()?;
    farshore_meta::load_into(&store, &mut BufReader::new(dump))?;
    let found = farshore_meta::header(&*store.read()?)?.index;
    if found.0 != checkpoint.index {
        return Err(format!("{} has the state after entry {found}", checkpoint.name(volume, Some(0))).into());
    }
    let mut is_exact = false;
    for segment in segments {
        let name = segment.name(volume);
        let entries = Entries::decode(get(bucket, &codec, &name).await?).ok_or_else(|| format!("{name} is damaged"))?;
        let mut kv = store.write()?;
        is_exact = apply(&mut *kv, &entries, end).map_err(|error| format!("{name}: {error}"))?;
        kv.commit()?;
        if is_exact {
            break;
        }
    }
    let header = farshore_meta::header(&*store.read()?)?;
    Ok(Moment { store: State(vec![store]), header, is_exact, checkpoint, codec })
}

async fn get(bucket: &dyn Bucket, codec: &Codec, name: &str) -> Result<Bytes, Failure> {
    let (stored, _) = bucket.get(name).await?;
    match codec.key()? {
        Some(key) => Ok(key.open_backup(name, &stored).map_err(|error| format!("{name}: {error}"))?),
        None if farshore_codec::backup_label(&stored).is_some() => {
            Err(format!("{name} is encrypted, and its keyring is gone").into())
        }
        None => Ok(stored),
    }
}

/// Applies the entries that the state lacks. Returns whether an entry beyond `end` has stopped the replay.
fn apply(kv: &mut dyn KvWrite, entries: &Entries, end: End) -> Result<bool, Failure> {
    for ((index, before), canonical) in entries.indexed() {
        let header = farshore_meta::header(kv)?;
        if index <= header.index {
            continue;
        }
        if (index, before) != (header.index.next(), header.chain) {
            return Err(format!("entry {index} is of another history").into());
        }
        let entry = farshore_meta::decode_entry(canonical)?;
        if end.excludes(&header, entry.time.0) {
            return Ok(true);
        }
        farshore_meta::admissible(&header, &entry)?;
        farshore_meta::apply_shared(
            kv,
            &Stamped { index, chain: extend(&before, index, canonical), entry: &entry, known: MACHINE_VERSION },
        )?;
    }
    Ok(false)
}
