//! `farshore session list|evict`.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, known, note, or_dash, print, print_json, seconds};
use farshore_control::internal::observe::Observer;
use farshore_types::SessionId;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::AdminCall;
use farshore_wire::view::{LockView, SessionView};

/// How many digits of a session's id the lists show, and the shortest prefix that selects a session.
const ID_DIGITS: usize = 8;
const EVICT_HELP: &str = "\
The client loses its leases, its locks, and files that only it has kept open. One that still runs begins a new session: to keep it out, revoke its token.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// List the sessions of all clusters, also those whose clients are away, and the locks that they hold or wait for
    List(ListArgs),
    /// End a session now, without waiting for its lease to run out
    #[command(after_help = EVICT_HELP)]
    Evict(OneArgs),
}

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub struct OneArgs {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// HOST:PID, or the id of a session, as `list` shows them
    pub name: String,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

/// A session, with the region of the cluster that has it.
pub type RegionSession<'a> = (&'a RegionSpec, SessionView);

/// Returns the sessions of all clusters and zones that answer, and whether all have answered. Says what is missing on stderr.
pub async fn all(observer: &Observer) -> (Vec<RegionSession<'_>>, bool) {
    let (mut all, mut is_complete) = (vec![], true);
    for (region, found) in observer.known_sessions().await {
        if let Some(error) = &found.error {
            let state = if found.sessions.is_some() { "incomplete" } else { "missing" };
            note(&format!("the sessions of {} are {state}: {error}", region.name));
            is_complete = false;
        }
        all.extend(found.sessions.into_iter().flatten().map(|session| (region, session)));
    }
    (all, is_complete)
}

/// The client's process; the beginning of the session's id if it is not known.
pub fn name(session: &SessionView) -> String {
    if session.pid == 0 { short_id(session) } else { format!("{}:{}", session.host, session.pid) }
}

fn short_id(session: &SessionView) -> String {
    session.id.chars().take(ID_DIGITS).collect()
}

pub fn id(session: &SessionView) -> Result<SessionId, CliError> {
    SessionId::parse(&session.id).ok_or_else(|| CliError::failed(format!("{:?} is no id of a session", session.id), ""))
}

/// The sessions that `word` names: at least one, and all of one process. `list` is the command that shows them.
pub fn named<'a, 'r>(all: &'a [RegionSession<'r>], word: &str, list: &str) -> Result<Vec<&'a RegionSession<'r>>, CliError> {
    let is_meant = |session: &SessionView| name(session) == word || (word.len() >= ID_DIGITS && session.id.starts_with(word));
    let found: Vec<_> = all.iter().filter(|(_, session)| is_meant(session)).collect();
    match found.first() {
        None => Err(CliError::failed(format!("no client is {word:?}"), format!("`{list}` shows them"))),
        Some((_, first)) if found.iter().all(|(_, other)| name(other) == name(first)) => Ok(found),
        Some(_) => {
            Err(CliError::usage(format!("several sessions begin with {word:?}"), format!("`{list} --json` has their whole ids")))
        }
    }
}

pub async fn run(action: Action) -> Done {
    match action {
        Action::List(args) => list(args).await,
        Action::Evict(args) => evict(args).await,
    }
}

async fn list(args: ListArgs) -> Done {
    let observer = args.world.location().with_volume(args.volume.as_deref()).await?.observer(args.volume.as_deref())?;
    let (all, is_complete) = all(&observer).await;
    if args.json {
        print_json(&all.iter().map(|(_, session)| session).collect::<Vec<_>>());
    } else {
        let mut table = Table::new(&["SESSION", "CLIENT", "CLUSTER", "SEEN", "KIND", "REGION", "VERSION", "MOUNT", "OPTIONS"]);
        for (cluster, it) in &all {
            let client = if it.pid == 0 { it.host.clone() } else { name(it) };
            let seen = known(it.seen_seconds_ago, seconds) + if it.activity.is_none() { " (away)" } else { "" };
            let cells = [&it.kind, &it.region, &it.version, &it.mount, &it.options].map(|cell| or_dash(cell));
            table.row([short_id(it), client, cluster.name.clone(), seen].into_iter().chain(cells).collect());
        }
        print(&table.render());
        print_locks(&all);
    }
    Ok(if is_complete { EXIT_DONE } else { EXIT_FAILED })
}

/// Prints the locks of each file: those that are held, and then its queue.
fn print_locks(all: &[RegionSession<'_>]) {
    let mut locks: Vec<(&SessionView, &LockView)> =
        all.iter().flat_map(|(_, session)| session.locks.iter().map(move |lock| (session, lock))).collect();
    locks.sort_by_key(|(_, lock)| (lock.inode, lock.waiting, lock.start));
    let mut table = Table::new(&["SESSION", "HOST", "PID", "STATE", "LOCK", "BYTES", "FILE"]);
    for (session, lock) in &locks {
        table.row(vec![
            short_id(session),
            session.host.clone(),
            lock.pid.to_string(),
            lock.waiting.map_or_else(|| "holds".to_owned(), |place| format!("waits ({place})")),
            format!("{} {}", if lock.exclusive { "exclusive" } else { "shared" }, lock.kind),
            format!("{}-{}", lock.start, lock.end.map_or_else(|| "end".to_owned(), |end| end.to_string())),
            lock.path.clone().unwrap_or_else(|| format!("inode {}", lock.inode)),
        ]);
    }
    if !locks.is_empty() {
        print(&format!("\n{}", table.render()));
    }
    for (_, session) in all.iter().filter(|(_, session)| session.more_locks) {
        note(&format!("session {} has more locks than are listed", short_id(session)));
    }
}

async fn evict(args: OneArgs) -> Done {
    let observer = args.world.location().with_volume(args.volume.as_deref()).await?.observer(args.volume.as_deref())?;
    let (all, is_complete) = all(&observer).await;
    for (cluster, found) in named(&all, &args.name, "farshore session list")? {
        let session = id(found)?;
        observer.ask(cluster, &AdminCall::SessionEvict { session }).await?;
        print(&format!("{}  evicted: {} of {} in {}\n", short_id(found), found.kind, found.host, cluster.name));
    }
    if !is_complete {
        note("if the client has used a cluster or a zone that does not answer, it may still have its locks");
    }
    Ok(EXIT_DONE)
}
