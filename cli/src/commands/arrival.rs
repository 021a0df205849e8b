//! `farshore info`, `wait` and `locate`: which regions have the blocks of which files.
//!
//! These commands ask the ledgers, not the buckets. `farshore heal` compares the two.

mod walk;

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_LATE};
use crate::moment;
use crate::mounting::path::{resolve, with_own_token};
use crate::output::{Table, bytes, known, note, print, print_bytes, print_json};
use crate::place::Place;
use farshore_control::internal::Subtree;
use farshore_control::internal::observe::{CALL_DEADLINE, Observer, has_only_time, leaderless_zones};
use farshore_control::internal::silence::Silence;
use farshore_control::internal::wait::Wait;
use farshore_control::{Deployment, ErrorKind};
use farshore_types::name::{names_of, printable, text};
use farshore_types::topology::RegionSpec;
use farshore_types::trash::{SNAPSHOTS_NAMES, TRASH_NAMES};
use farshore_types::zone::ZoneId;
use farshore_types::{Presence, Role, counted};
use farshore_wire::admin_client::AdminError;
use farshore_wire::view::{LagView, RegionLag};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;
use walk::{Cursor, Page, Walk};

/// The pause between two polls of `wait`. The clusters offer no blocking call.
const POLL_EVERY: Duration = Duration::from_millis(200);

pub const WAIT_HELP: &str = "\
It waits for what was committed when it began, so close the files first, and fsync them in a mount with --writeback. After exit code 0, a failover to that region keeps it all, \
also with `--at data`. So a mirror must have the blocks of all earlier writes, even if a PATH is named; but only blocks at that PATH count as damaged or written off. \
Any token of the volume will do. The exit code is 3 after the timeout, and 1 if it cannot arrive, such as blocks that are written off.";
pub const LOCATE_HELP: &str = "\
A file is listed if no other region is known to have one of its blocks. That region itself is not asked, so it may be lost. The exit code is 4 \
if a cluster did not answer. The list may then be too long; without the primary it also lacks the files that no mirror has heard of.";

#[derive(Debug, clap::Args)]
pub struct InfoArgs {
    /// A file or a directory, as VOLUME:/PATH or as a path in a mount
    #[arg(value_name = "PATH")]
    path: OsString,
    /// Also list each block
    #[arg(long)]
    blocks: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct WaitArgs {
    /// The volume, or one of its files or trees as VOLUME:/PATH or as a path in a mount
    volume: OsString,
    /// Only this file or tree
    #[arg(value_name = "/PATH")]
    path: Option<OsString>,
    /// The region at which it is to arrive
    #[arg(long)]
    region: String,
    /// Wait for names, attributes and blocks, as it does by default
    #[arg(long)]
    data: bool,
    /// Wait only for names and attributes. A failover can then still lose the files
    #[arg(long, conflicts_with = "data")]
    metadata: bool,
    /// Give up after so long, such as 5m [default: never]
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct LocateArgs {
    /// The volume, or the tree as VOLUME:/PATH or as a path in a mount [default: the topology's first volume]
    volume: Option<String>,
    /// The region without whose bucket the files could not be read
    #[arg(long, value_name = "REGION")]
    only_in: String,
    /// Look only at this tree. The root includes the trash and the snapshots [default: /]
    #[arg(long, value_name = "/PATH")]
    path: Option<OsString>,
    /// End each path with a zero byte, and print it as it is
    #[arg(long, short = '0')]
    null: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

fn word(presence: Presence) -> &'static str {
    match presence {
        Presence::Present => "present",
        Presence::Owed => "owed",
        Presence::Damaged => "damaged",
        Presence::WrittenOff => "written_off",
        Presence::Dropped => "dropped",
    }
}

#[derive(Debug, Default, Serialize)]
struct Info {
    path: String,
    files: u64,
    bytes: u64,
    block_count: u64,
    /// Those of the files and bytes that are imported, and so have no blocks.
    imported_files: u64,
    imported_bytes: u64,
    /// The number of blocks by their state; `null` for a region that does not answer.
    regions: BTreeMap<String, Option<BTreeMap<&'static str, u64>>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    blocks: Vec<BlockInfo>,
}

#[derive(Debug, Serialize)]
struct BlockInfo {
    block: String,
    file: String,
    regions: BTreeMap<String, Option<&'static str>>,
}

const COUNTED: [Presence; 4] = [Presence::Present, Presence::Owed, Presence::Damaged, Presence::WrittenOff];

/// The deployment with only this volume, and its observer. The caller may have any token, and nothing else.
async fn observed(args: &DeploymentArgs, volume: &str, patience: Duration) -> Result<(Deployment, Observer), CliError> {
    let (whole, volume) = args.location().of_observer(volume, patience).await?;
    let world = whole.for_volume(Some(&volume))?;
    let observer = world.observer(None)?.for_any_token();
    Ok((world, observer))
}

pub async fn info(args: InfoArgs) -> Done {
    let (path, world) = with_own_token(args.path, args.world).await;
    let (remote, world) = resolve(&path, world).await?;
    let (world, observer) = observed(&world, &remote.volume, CALL_DEADLINE).await?;
    let inside = remote.inside();
    let (walk, regions) = (Walk::begin(&world, &observer, &inside).await?, Vec::from_iter(observer.topology().regions()));
    let zeros = |region: &&RegionSpec| (region.name.clone(), Some(COUNTED.map(|it| (word(it), 0)).into()));
    let mut info = Info { path: text(&remote.whole()), regions: regions.iter().map(zeros).collect(), ..Info::default() };
    let (mut cursor, mut last) = (Some(Cursor::default()), None);
    while let Some(after) = cursor {
        let page = walk.page(after).await?;
        let presences = walk.presences(&regions, &page).await;
        for (region, presence) in regions.iter().zip(&presences) {
            let counts = info.regions.entry(region.name.clone()).or_default();
            counts.take_if(|_| presence.is_none());
            if let Some(counts) = counts {
                presence.iter().flatten().for_each(|it| *counts.entry(word(*it)).or_default() += 1);
            }
        }
        for file in page.files.iter().filter(|file| last.replace(file.path.clone()).as_ref() != Some(&file.path)) {
            (info.files, info.bytes) = (info.files + 1, info.bytes.saturating_add(file.size));
            if file.is_imported {
                (info.imported_files, info.imported_bytes) =
                    (info.imported_files + 1, info.imported_bytes.saturating_add(file.size));
            }
        }
        for (at, (file, block)) in
            page.files.iter().flat_map(|file| file.blocks.iter().map(move |block| (file, block))).enumerate()
        {
            let of_region = |(region, all): (&&RegionSpec, &Option<Vec<Presence>>)| {
                (region.name.clone(), all.as_ref().map(|all| word(all[at])))
            };
            let regions = regions.iter().zip(&presences).map(of_region);
            info.blocks.extend(args.blocks.then(|| BlockInfo {
                block: block.to_string(),
                file: text(&file.path),
                regions: regions.collect(),
            }));
            info.block_count += 1;
        }
        cursor = page.next;
    }
    if args.json {
        print_json(&info);
    } else {
        print(&render(&info));
        if walk.is_encoded {
            print(&format!("\n{}\n", super::BYTES_HELP));
        }
    }
    Ok(walk.exit_code())
}

fn render(info: &Info) -> String {
    let mut regions = Table::new(&["REGION", "PRESENT", "OWED", "DAMAGED", "WRITTEN OFF"]);
    for (region, counts) in &info.regions {
        let cells = COUNTED.map(|it| known(counts.as_ref(), |counts| counts[word(it)].to_string()));
        regions.row([region.clone()].into_iter().chain(cells).collect());
    }
    let mut blocks =
        Table::new(&["BLOCK"].into_iter().chain(info.regions.keys().map(String::as_str)).chain(["FILE"]).collect::<Vec<_>>());
    for block in &info.blocks {
        let cells = block.regions.values().map(|it| known(*it, str::to_owned));
        blocks.row([block.block.clone()].into_iter().chain(cells).chain([block.file.clone()]).collect());
    }
    let blocks = if info.blocks.is_empty() { String::new() } else { format!("\n{}", blocks.render()) };
    let imported = match info.imported_files {
        0 => String::new(),
        files => {
            let (files, bytes) = (counted(files, "file"), bytes(info.imported_bytes));
            format!("\nImported and not replicated: {files}, {bytes}. `farshore import --copy` takes them in.\n")
        }
    };
    format!(
        "{}  {}, {}, {}\n\n{}{imported}{blocks}",
        info.path,
        counted(info.files, "file"),
        bytes(info.bytes),
        counted(info.block_count, "block"),
        regions.render()
    )
}

pub async fn locate(mut args: LocateArgs) -> Done {
    Place { volume: args.volume, path: args.path, world: args.world, .. } =
        Place::of(args.volume, ("--path", args.path), args.world).await?;
    let whole = args.world.location().with_volume(args.volume.as_deref()).await?;
    if let (None, [first, _, ..]) = (&args.volume, whole.topology.volumes()) {
        note(&format!("these are the files of {} alone; name each other volume in a command of its own", first.name));
    }
    let world = whole.for_volume(args.volume.as_deref())?;
    let (only, observer) = (world.region(&args.only_in)?, world.observer(args.volume.as_deref())?);
    let others: Vec<_> = world.topology.regions().iter().filter(|region| region.name != only.name).collect();
    let path = args.path.as_deref().map_or(&b"/"[..], OsStrExt::as_bytes);
    let mut walk = Walk::begin(&world, &observer, path).await?;
    // A walk of the root leaves out the directories with reserved names, but not entries that have those names. Nodes of earlier releases
    // walk in the same way, so this command asks for each of those directories itself.
    let is_root = path.iter().all(|byte| *byte == b'/');
    let all = BTreeSet::from_iter(TRASH_NAMES.into_iter().chain(SNAPSHOTS_NAMES).filter(|_| is_root));
    let (trash, mut reserved) = (&all & &BTreeSet::from(TRASH_NAMES), all);
    let show = |path: &[u8]| {
        print_bytes(&if args.null { [path, b"\0"].concat() } else { (printable(&text(path)) + "\n").into_bytes() });
    };
    walk.files_lacking(&others, |path| {
        reserved.retain(|name| names_of(path).next() != Some(name.as_bytes()));
        show(path);
    })
    .await?;
    let names = |zone: ZoneId| if zone.is_first() { &reserved } else { &trash };
    walk.subtrees = walk.zones().flat_map(|zone| names(zone).iter().map(move |name| Subtree::reserved(zone, name))).collect();
    if !walk.subtrees.is_empty() {
        walk.files_lacking(&others, show).await?;
    }
    Ok(walk.exit_code())
}

/// How far a region must come with an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Applied,
    /// It also has the blocks of that entry and of all earlier ones.
    Recoverable,
    /// None of its blocks is damaged or written off either.
    Intact,
}

/// The state of one `wait` command.
struct Waiter<'a> {
    world: &'a Deployment,
    observer: &'a Observer,
    region: &'a RegionSpec,
    wait: &'a Wait,
}

pub async fn wait(args: WaitArgs) -> Done {
    let (volume, world) = with_own_token(args.volume, args.world).await;
    let place = Place::of(Some(volume), ("the second argument", args.path), world).await?;
    let (within, data) = (args.timeout.unwrap_or(Duration::MAX), args.data || !args.metadata);
    let wait = place.world.location().context.wait(&args.region, within);
    let arrived = async {
        wait.set_reason("no cluster answers");
        let (world, observer) = observed(&place.world, &place.name(), Duration::MAX).await?;
        let region = world.region(&args.region)?;
        if region.nodes.is_empty() && !data {
            return Err(CliError::usage(
                format!("{} has only a bucket, and gets no metadata", region.name),
                "leave --metadata out",
            ));
        }
        let waiter = Waiter { world: &world, observer: &observer, region, wait: &wait };
        waiter.run(place.path.as_deref().map(OsStrExt::as_bytes), data).await
    };
    let Ok(index) = tokio::time::timeout(within, wait.noting(arrived)).await else {
        let what = wait.expired().to_string();
        return Err(CliError { exit: EXIT_LATE, what, mend: "`farshore replication status` says what holds it up".to_owned() });
    };
    print(&format!("{}  has {} as of entry {}\n", args.region, if data { "metadata and data" } else { "the metadata" }, index?));
    Ok(EXIT_DONE)
}

impl Waiter<'_> {
    async fn pause(&self, why: String) {
        self.wait.set_reason(why);
        tokio::time::sleep(POLL_EVERY).await;
    }

    /// Adds a pause of the copies to the reason of the wait. Fails as a timeout would, if the pause outlasts that (law 41).
    fn with_pause(&self, why: String, line: &RegionLag) -> Result<String, CliError> {
        let Some(pause) = line.pause.as_ref().filter(|_| line.blocks_behind > Some(0)) else { return Ok(why) };
        let (paused, outlasts) = pause.holds_up(&line.region, self.wait.left());
        let what = format!("{why}; {paused}");
        if !outlasts {
            return Ok(what);
        }
        Err(CliError { exit: EXIT_LATE, what, mend: "run `farshore replication resume`, and repeat the command".to_owned() })
    }

    /// Returns the lag view and the region's line in it. Fails if the entries can no longer arrive. `failovers` is the number of failovers
    /// when the wait began.
    async fn poll_lag(&self, failovers: u32) -> Result<(LagView, RegionLag), CliError> {
        let (view, name) = (self.observer.poll_lag().await, &self.region.name);
        let line = line(&view, name).cloned().unwrap_or_default();
        if view.failovers != failovers {
            return Err(hopeless("there was a failover, which may have lost the awaited changes"));
        }
        if line.diverged || [Role::Fenced, Role::Retired].iter().any(|role| line.role == *role) {
            return Err(hopeless(&format!("{name} does not follow the primary")));
        }
        Ok((view, line))
    }

    /// Waits until the primary answers, and returns its view, its region and its last entry.
    async fn committed(&self) -> Result<(LagView, &RegionSpec, u64), CliError> {
        loop {
            let view = self.observer.poll_lag().await;
            let committed = line(&view, &view.primary).and_then(|line| line.committed).filter(|_| !view.stale);
            match committed.zip(self.observer.topology().region(&view.primary)) {
                // Such nodes would never say that no block is damaged.
                Some(_) if self.observer.sees_only_watermarks() && view.observed_at.is_empty() => {
                    let what = format!("the nodes of {} tell only operators what has arrived", view.primary);
                    return Err(CliError::failed(what, "upgrade the nodes, or use an operator's token"));
                }
                Some((committed, source)) => return Ok((view, source, committed)),
                None => match Silence::of(self.observer).await {
                    Some(silence) if silence.is_final() => return Err(silence.error().into()),
                    Some(silence) => self.pause(silence.error().what).await,
                    None => {
                        let why = leaderless_zones(&view).map(|zones| format!("the primary has no leader {zones}"));
                        self.pause(why.unwrap_or_else(|| "the primary does not answer".to_owned())).await;
                    }
                },
            }
        }
    }

    /// Waits for the region, and returns the index of the last entry that was awaited.
    async fn run(&self, path: Option<&[u8]>, data: bool) -> Result<u64, CliError> {
        let (first, source, mut index) = self.committed().await?;
        self.wait.set_reason("it has not answered yet");
        let Some(path) = path else {
            self.reach(index, if data { Goal::Intact } else { Goal::Applied }, first.failovers).await?;
            return Ok(index);
        };
        let walk = loop {
            match Walk::at(self.world, source, path).await {
                Err(error) if error.kind == ErrorKind::Unavailable => {
                    self.poll_lag(first.failovers).await?;
                    self.pause(error.what).await;
                }
                walk => break walk?,
            }
        };
        // A failover at the data undoes all that follows `recoverable`, also files whose own blocks have arrived (law 41).
        let may_rewind = data && self.region.name != first.primary && !self.region.nodes.is_empty();
        index = index.max(self.files(&walk, data && !may_rewind, first.failovers).await?);
        let line = self.reach(index, if may_rewind { Goal::Recoverable } else { Goal::Applied }, first.failovers).await?;
        // The watermark vouches for all other blocks, so a large tree is seldom walked.
        if may_rewind && [line.damaged_blocks, line.written_off_blocks] != [Some(0); 2] {
            self.files(&walk, true, first.failovers).await?;
        }
        Ok(index)
    }

    /// Waits until the region has come so far with an entry, and returns its figures.
    async fn reach(&self, index: u64, goal: Goal, failovers: u32) -> Result<RegionLag, CliError> {
        let (name, mut goals) = (&self.region.name, vec![]);
        loop {
            let (view, line) = self.poll_lag(failovers).await?;
            let reached = match goal {
                Goal::Intact if line.written_off_blocks > Some(0) => {
                    return Err(hopeless(&format!("blocks are written off for {name}")));
                }
                Goal::Intact if line.damaged_blocks != Some(0) => None,
                Goal::Intact if has_only_time(&line) => {
                    self.observer.has_copied(self.region, &mut goals).await.unwrap_or(false).then_some(index)
                }
                _ if *name != view.primary && line.has_own_history() => None,
                Goal::Intact | Goal::Recoverable => line.recoverable,
                Goal::Applied if *name == view.primary || self.region.nodes.is_empty() => line.committed,
                Goal::Applied => line.mirror_applied,
            };
            if reached >= Some(index) {
                return Ok(line);
            }
            let why = format!("it needs entry {index}, and is at {}", known(reached, |reached| reached.to_string()));
            self.pause(if goal == Goal::Applied { why } else { self.with_pause(why, &line)? }).await;
        }
    }

    /// Checks that the path exists, and with `data` waits for its blocks. Returns the log index at which the last page was read.
    async fn files(&self, walk: &Walk<'_>, data: bool, failovers: u32) -> Result<u64, CliError> {
        let (mut after, mut read) = (Cursor::default(), None);
        loop {
            let page = match if let Some(page) = read.take() { Ok(page) } else { walk.page(after.clone()).await } {
                Ok(page) => page,
                Err(error @ AdminError::Failed { .. }) => return Err(error.into()),
                Err(error) => {
                    self.poll_lag(failovers).await?;
                    self.pause(format!("the primary: {error}")).await;
                    continue;
                }
            };
            match if data { walk.presence(self.region, &page).await } else { Ok(vec![]) } {
                Ok(all) if all.contains(&Presence::WrittenOff) => return Err(hopeless("some of its blocks are written off")),
                Ok(all) if all.iter().all(|it| *it == Presence::Present) => match page.next.filter(|_| data) {
                    Some(next) => after = next,
                    // Only the index of zone 0 is the volume's. It covers what any zone has shown before (law 42).
                    None if walk.zones().len() > 1 => return Ok(self.committed().await?.2),
                    None => return Ok(page.index.0),
                },
                Ok(all) => {
                    let lacking = lacking_blocks(&page, &all);
                    // A file that was rewritten or compacted has other blocks now, so its page is read again.
                    read = (!all.contains(&Presence::Dropped)).then_some(page);
                    let (_, line) = self.poll_lag(failovers).await?;
                    self.pause(self.with_pause(format!("it lacks at least {}", counted(lacking, "block")), &line)?).await;
                }
                Err(error) => {
                    self.poll_lag(failovers).await?;
                    self.pause(error.to_string()).await;
                }
            }
        }
    }
}

fn line<'a>(view: &'a LagView, region: &str) -> Option<&'a RegionLag> {
    view.regions.iter().find(|line| line.region == region)
}

/// Counts the page's blocks that are not present. Files may share one, as in a pack.
fn lacking_blocks(page: &Page, presence: &[Presence]) -> usize {
    let blocks = page.files.iter().flat_map(|file| &file.blocks).zip(presence);
    blocks.filter_map(|(block, it)| (*it != Presence::Present).then_some(block)).collect::<BTreeSet<_>>().len()
}

fn hopeless(why: &str) -> CliError {
    CliError::failed(format!("it cannot arrive: {why}"), "see `farshore status` and `farshore info`")
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{BlockKey, SliceId};
    use farshore_wire::inventory::FileBlocks;

    #[test]
    fn a_block_that_files_share_is_lacking_once() {
        let file = |slice| {
            let blocks = vec![BlockKey { slice: SliceId(slice), index: 0, size: 9 }];
            FileBlocks { path: Vec::new(), size: 1, blocks, is_imported: false }
        };
        let page = Page { files: [1, 2, 1, 3].map(file).into(), ..Page::default() };
        assert_eq!(lacking_blocks(&page, &[Presence::Owed, Presence::Present, Presence::Owed, Presence::Owed]), 2);
    }
}
