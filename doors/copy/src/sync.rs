//! `farshore sync`: makes one tree of files or objects like another. docs/guides/SYNC.md is its manual.

use crate::job::{Command, Job};
use crate::limit::limit_of;
use crate::merge::merge;
use crate::store::TOP;
use crate::{
    Attributes, Content, Error, ErrorKind, Inherit, Limit, Markers, Missing, Monitor, Options, OwnNames, Scan, Store, run,
};
use farshore_control::internal::drafts::draft_name;
use std::sync::Arc;

/// Makes `destination` like `source`. An entry that fails is reported to `monitor` and counted, and the others go on. An error ends the
/// sync early, with no unfinished file left.
pub async fn sync(
    source: Arc<dyn Store>,
    destination: Arc<dyn Store>,
    options: Options,
    monitor: Arc<Monitor>,
) -> Result<(), Error> {
    check(&*source, &*destination, &options)?;
    source.prepare(Missing::Refuse).await?;
    let top = if source.is_file_system() { source.stat(TOP, false).await? } else { None };
    let limit = match &top {
        Some(top) => limit_of(&*source, top).await?,
        None => Limit::NONE,
    };
    destination.prepare(if options.dry { Missing::Accept } else { Missing::Create(limit) }).await?;
    if options.deletes_sources() && !options.dry {
        check_alias(&*source, &*destination).await?;
    }
    let selection = Arc::new(options.selection.clone());
    let markers = match (source.is_file_system() || destination.is_file_system(), options.dirs) {
        (false, _) => Markers::Objects,
        (true, false) => Markers::Hidden,
        (true, true) => Markers::Directories,
    };
    let scan = |follows_links, own_names| Scan { selection: selection.clone(), follows_links, own_names, markers };
    let listed = source.list(scan(!options.links, OwnNames::Hide));
    let there = destination.list(scan(false, if options.dry { OwnNames::Hide } else { OwnNames::Sweep }));
    let pairs = merge(listed, there, selection, options.delete_dst);
    run::run(Job::new(Command::Sync, source, destination.clone(), options, monitor), pairs).await?;
    if !destination.is_file_system() {
        destination.sweep(TOP).await;
    }
    Ok(())
}

fn check(source: &dyn Store, destination: &dyn Store, options: &Options) -> Result<(), Error> {
    let (from, to) = (source.place(), destination.place());
    if from.starts_with(&to) || to.starts_with(&from) {
        return Err(overlap());
    }
    let flag = [("--perms", options.perms), ("--links", options.links)].into_iter().find(|(_, is_set)| *is_set);
    match flag.filter(|_| !(source.is_file_system() && destination.is_file_system())) {
        Some((flag, _)) => {
            Err(Error::new(ErrorKind::Usage, format!("a bucket has no permissions and no links; leave {flag} out")))
        }
        None => Ok(()),
    }
}

fn overlap() -> Error {
    Error::new(
        ErrorKind::Usage,
        "the source and the destination are the same, or one lies in the other; choose two separate places",
    )
}

/// One place can have two names, such as a mount and its volume. Each file would then count as its own copy, and be deleted.
async fn check_alias(source: &dyn Store, destination: &dyn Store) -> Result<(), Error> {
    let key = draft_name().into_bytes();
    destination.write(&key, Content::empty(), Attributes::default(), Inherit::Nothing).await?;
    let found = source.stat(&key, false).await;
    destination.remove(&key).await?;
    found?.map_or(Ok(()), |_| Err(overlap()))
}
