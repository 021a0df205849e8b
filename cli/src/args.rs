//! The command line as clap parses it.

use crate::commands;
use crate::error::CliError;
use crate::world::registry;
use crate::{examples, terminal, timeout};
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;

/// The release, and the commit that this program was built from.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("FARSHORE_COMMIT"), ")");

/// One POSIX file system on every shore: multi-region replication and mirroring.
#[derive(Debug, Parser)]
#[command(name = "farshore", version = VERSION, subcommand_required = true, arg_required_else_help = true)]
#[command(mut_subcommands = |verb| examples::append(timeout::offer(verb)))]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start every node, bucket server and the console of a topology on this machine; on one of several hosts, its own
    Up(commands::up::Args),
    /// Stop what `up` started; the data stays
    Down(commands::down::Args),
    /// Show what must change so that the running deployment is as declared
    #[command(after_help = commands::plan::HELP)]
    Plan(commands::plan::Args),
    /// Change the running deployment so that it is as declared
    #[command(after_help = commands::apply::HELP)]
    Apply(commands::apply::Args),
    /// Bring what an earlier release has stored to the newest format
    #[command(after_help = commands::upgrade::HELP)]
    Upgrade(commands::upgrade::Args),
    /// Show a volume's settings, and send the clients of a region to another bucket
    #[command(after_help = commands::config::HELP)]
    Config(commands::config::Args),
    /// Show two regions at work on this machine: lag, a killed leader, a lost bucket
    Demo(commands::demo::Args),
    /// Show nodes, buckets, volumes and client sessions
    #[command(after_help = commands::status::HELP)]
    Status(commands::status::Args),
    /// List the volumes of the deployment
    #[command(subcommand)]
    Volume(commands::volume::Action),
    /// Show how far each region is behind the primary
    #[command(after_help = commands::BYTES_HELP)]
    Lag(commands::lag::Args),
    /// Show what has changed: leaders, epochs, outages, pauses, operators' calls
    #[command(after_help = commands::events::HELP)]
    Events(commands::events::Args),
    /// Show which regions have the blocks of a file or a tree
    #[command(after_help = commands::BYTES_HELP)]
    Info(commands::arrival::InfoArgs),
    /// Wait until a region has what was written so far
    #[command(after_help = commands::arrival::WAIT_HELP)]
    Wait(commands::arrival::WaitArgs),
    /// List the files that depend on one region's bucket
    #[command(after_help = commands::arrival::LOCATE_HELP)]
    Locate(commands::arrival::LocateArgs),
    /// List the clients' sessions, or end one
    #[command(subcommand)]
    Session(commands::session::Action),
    /// Show which clients write and read most
    Top(commands::top::Args),
    /// Show the rates of a mount: kernel, metadata, cache and bucket
    #[command(after_help = commands::stats::STATS_HELP)]
    Stats(commands::stats::Args),
    /// Show on which operations a mount spends its time
    Profile(commands::stats::Args),
    /// Show or change what a mount in a mirror's region sees of other regions
    Consistency(commands::consistency::Args),
    /// Collect states and logs for a report, without secrets
    #[command(subcommand)]
    Debug(commands::debug::Action),
    /// Show what each region still lacks; pause, limit or retry copies; add and remove buckets
    #[command(subcommand)]
    Replication(commands::replication::Action),
    /// Add, remove and list mirrors
    #[command(subcommand, after_help = commands::regions::HELP)]
    Mirror(commands::regions::Mirror),
    /// List and add the zones of a volume, and place directories in them
    #[command(subcommand, after_help = commands::zone::HELP)]
    Zone(commands::zone::Action),
    #[command(flatten)]
    Handover(commands::handover::Verb),
    /// Check buckets, disks, clocks and connections, here and on each node's machine
    #[command(after_help = commands::doctor::HELP)]
    Doctor(commands::doctor::Args),
    /// Compare every bucket with the metadata now, and copy what is missing
    #[command(after_help = commands::heal::HELP)]
    Heal(commands::heal::Args),
    /// Read every block in every bucket now, and repair those that are damaged
    #[command(after_help = commands::scrub::HELP)]
    Scrub(commands::scrub::Args),
    /// Recount links, references, usage and quotas, and check the blocks
    #[command(after_help = commands::fsck::HELP)]
    Fsck(commands::fsck::Args),
    /// Show what could be freed and what holds it, or free it
    #[command(after_help = commands::gc::HELP)]
    Gc(commands::gc::Args),
    /// Create a volume, or a deployment for it that other machines can mount
    #[command(after_help = commands::format::HELP)]
    Format(commands::format::Args),
    /// Delete a volume with all its data
    #[command(after_help = commands::destroy::HELP)]
    Destroy(commands::destroy::Args),
    /// Make, list and revoke the tokens of clients
    #[command(subcommand, after_help = commands::token::HELP)]
    Token(commands::token::Action),
    /// List and rotate the keys of an encrypted volume
    #[command(subcommand, after_help = commands::key::HELP)]
    Key(commands::key::Action),
    /// Make a CA and certificates for a deployment of several hosts
    #[command(subcommand, after_help = commands::certificate::HELP)]
    Certificate(commands::certificate::Action),
    /// Show who has changed what, when and from where
    #[command(after_help = commands::audit::HELP)]
    Audit(commands::audit::Args),
    /// Show which moments of a volume the backups in the buckets have
    Backup(commands::restore::ListArgs),
    /// Bring a moment of a volume back from its backup, as a new volume
    #[command(after_help = commands::restore::HELP)]
    Restore(commands::restore::Args),
    /// Make a volume from a dump of JuiceFS, whose blocks stay in place, or of Farshore
    #[command(after_help = commands::load::LOAD_HELP)]
    Load(commands::load::LoadArgs),
    /// Write the metadata of a volume to a file, for Farshore or for JuiceFS
    #[command(after_help = commands::load::DUMP_HELP)]
    Dump(commands::load::DumpArgs),
    /// Give the blocks of JuiceFS to the volume that was loaded from it
    #[command(after_help = commands::load::ADOPT_HELP)]
    Adopt(commands::load::AdoptArgs),
    /// Mount a volume on a directory
    Mount(commands::mount::Args),
    /// Unmount a directory, and wait until everything is written
    Umount(commands::umount::Args),
    /// Fetch files into the cache before they are read, or say what is in it
    #[command(after_help = commands::warmup::HELP)]
    Warmup(commands::warmup::Args),
    /// Run a member of a cache group without a mount
    #[command(after_help = commands::cache::HELP)]
    Cache(commands::cache::Args),
    /// Show, upload or dismiss data that mounts could not upload yet
    Staged(commands::staged::Args),
    /// List a directory of a volume, without a mount
    #[command(after_help = commands::paths::LS_HELP)]
    Ls(commands::paths::LsArgs),
    /// Print files of a volume
    Cat(commands::copy::CatArgs),
    /// Copy files and trees into a volume, or out of it
    #[command(after_help = commands::copy::CP_HELP)]
    Cp(commands::copy::CpArgs),
    /// Copy what differs between any two of buckets, directories and volumes
    #[command(after_help = commands::sync::HELP)]
    Sync(commands::sync::Args),
    /// Show the objects of a bucket as read-only files, without copying them
    #[command(after_help = commands::import::HELP)]
    Import(commands::import::Args),
    /// Copy a file or a tree inside a volume, without copying its blocks
    #[command(after_help = commands::clone::HELP)]
    Clone(commands::clone::Args),
    /// Remove files from a volume
    Rm(commands::paths::RmArgs),
    /// Show the attributes of files in a volume
    Stat(commands::paths::StatArgs),
    /// List removed files, bring them back, or remove them for good
    #[command(subcommand, after_help = commands::trash::HELP)]
    Trash(commands::trash::Action),
    /// Take, list, restore, delete and schedule snapshots
    #[command(subcommand, after_help = commands::snapshot::HELP)]
    Snapshot(commands::snapshot::Action),
    /// Limit the space and the inodes of a volume, a directory, a user or a group
    #[command(subcommand, after_help = commands::quota::HELP)]
    Quota(commands::quota::Action),
    /// Show the space and the inodes of a tree
    Summary(commands::summary::Args),
    /// Serve a volume by the protocol of Amazon S3
    #[command(after_help = commands::gateway::HELP)]
    Gateway(commands::gateway::Args),
    /// Serve a volume by WebDAV, which Windows and macOS mount without further software
    #[command(after_help = commands::webdav::HELP)]
    Webdav(commands::server::ServerArgs),
    /// Run the driver that gives pods of Kubernetes directories of a volume
    #[command(after_help = commands::csi::HELP)]
    Csi(commands::csi::Args),
    /// Run a client that only copies blocks between buckets; list and drain workers
    Worker(commands::worker::Args),
    /// Measure writing and reading of big and small files
    Bench(commands::bench::Args),
    /// Measure creating, reading and removing many directories and files
    Mdtest(commands::mdtest::Args),
    /// Run a metadata node; invite, join, add, remove, replace, restart nodes
    Node(commands::node::Args),
    /// Run the server of an embedded bucket
    #[command(hide = true)]
    Bucket(commands::bucket::Args),
    /// Run the console, which serves the operator's pages, or print a link to it
    Console(commands::console::Args),
    /// Print the script by which a shell completes commands
    Completions { shell: clap_complete::Shell },
    /// Write the pages for `man` into a directory
    #[command(hide = true)]
    Manual { directory: std::path::PathBuf },
    /// Run random operations from several clients at once, and record their answers
    #[command(hide = true)]
    History(commands::history::Args),
}

/// The verbs as `--help` lists them.
pub const GROUPS: [(&str, &str); 8] = [
    ("Set up", "demo up down plan apply upgrade format load adopt dump destroy config mirror zone node console completions"),
    ("Use files", "mount umount consistency ls cat cp sync import clone rm trash snapshot stat summary warmup cache staged"),
    ("Serve files", "gateway webdav csi"),
    ("Watch", "volume status lag events info wait locate top stats profile"),
    ("Steer the copies", "replication worker heal"),
    ("Change the primary, and recover", "switchover failover failback fence manifest backup restore"),
    ("Control access", "token key quota certificate session audit"),
    ("Examine", "doctor fsck scrub gc debug bench mdtest"),
];

/// clap has no headings for verbs, so the help's template has their list.
fn help_template(cli: &clap::Command) -> String {
    let line = |verb: &str| {
        format!("  {verb:<12} {}\n", cli.find_subcommand(verb).and_then(|it| it.get_about()).cloned().unwrap_or_default())
    };
    let groups = GROUPS.map(|(title, verbs)| format!("{title}:\n{}\n", verbs.split(' ').map(line).collect::<String>())).concat();
    format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}Options:\n{{options}}\n\n`farshore help COMMAND` says more about each.\n"
    )
}

/// Reads the command line, and looks for its deployment. Prints help and usage errors (exit code 2) by itself.
pub fn parse() -> Result<Command, CliError> {
    let matches = matches_of(crate::mounting::options::command_line()).unwrap_or_else(|error| error.exit());
    if let Some(timeout) = timeout::read(&matches) {
        terminal::set_timeout(timeout);
    }
    registry::choose(&matches)?;
    Ok(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command)
}

/// Reads the words of a command line. The first is the program's name.
pub fn parse_from(words: Vec<OsString>) -> Result<Command, clap::Error> {
    Ok(Cli::from_arg_matches(&matches_of(words)?)?.command)
}

/// What people type for a verb or a flag that has another name.
const SYNONYMS: [(&[&str], &str); 2] = [(&["version"], "--version"), (&["node", "list"], "status")];

fn matches_of(mut words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let cli = Cli::command();
    for (typed, meant) in SYNONYMS {
        if words.get(1..=typed.len()).is_some_and(|first| first == typed) {
            words.splice(1..=typed.len(), [meant.into()]);
        }
    }
    if let [_, verb, rest @ ..] = words.as_mut_slice()
        && let Some(verb) = cli.find_subcommand(&*verb).filter(|verb| verb.get_name() == "replication")
    {
        commands::replication::put_action_first(verb, rest);
    }
    if let [_, verb, rest @ ..] = words.as_slice()
        && verb == "mount"
        && let Some(refusal) = crate::mounting::juicefs::refusal(rest)
    {
        return Err(clap::Error::raw(clap::error::ErrorKind::UnknownArgument, refusal));
    }
    let template = help_template(&cli);
    cli.help_template(template).try_get_matches_from(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_verb_that_is_offered_is_in_one_group() {
        let cli = Cli::command();
        let mut offered: Vec<&str> =
            cli.get_subcommands().filter(|verb| !verb.is_hide_set()).map(|verb| verb.get_name()).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, verbs)| verbs.split(' ')).collect();
        offered.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(offered, grouped);
        cli.debug_assert();
    }
}
