//! The one binary. Parses, runs one verb, prints the error if there is one, and exits: 0 done, 1 failed, 2 bad usage.

mod args;
mod bucket_args;
mod cache;
mod commands;
mod demo;
mod deployment_args;
mod error;
mod examples;
mod exporter;
mod files;
mod fstab;
#[cfg(test)]
mod interface;
mod log_file;
mod measure;
mod moment;
mod mounting;
mod open_files;
mod output;
mod place;
mod progress;
mod prompt;
mod render;
mod shutdown;
mod terminal;
mod timeout;
mod world;

use args::Command;
use error::{CliError, Done, EXIT_FAILED};
use std::process::ExitCode;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let done = fstab::run_if_helper().and_then(|()| {
        let command = args::parse()?;
        world::process::await_pid_file().and_then(|()| start(command))
    });
    match done {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            error.print();
            if let Some(signal) = error.signal() {
                shutdown::die_of(signal);
            }
            ExitCode::from(error.exit)
        }
    }
}

fn start(command: Command) -> Done {
    let service = is_service(&command);
    if (service && matches!(command, Command::Node(_))) || matches!(command, Command::Sync(_) | Command::Mount(_)) {
        refuse_huge_pages();
    }
    // A mount has finished its work when its command returns, so the process does not wait for its threads. Its cache may lie on a disk that hangs.
    let waits = service
        && !matches!(command, Command::Mount(_) | Command::Cache(_) | Command::Gateway(_) | Command::Webdav(_) | Command::Csi(_));
    log_to_stderr(service, service && matches!(command, Command::Node(_)));
    if service {
        log_file::keep_short();
    }
    open_files::raise_limit();
    // A core dump would have keys and tokens (law 31). A size limit has no effect on dumps that are piped to a program, but this filter
    // does.
    if std::env::var_os("FARSHORE_CORE_DUMPS").is_none() {
        let _ = std::fs::write("/proc/self/coredump_filter", "0");
    }
    farshore_sdks::register();
    let runtime = runtime(&command).map_err(|error| CliError {
        exit: EXIT_FAILED,
        what: format!("cannot start: {error}"),
        mend: String::new(),
    })?;
    let done = runtime.block_on(run(command));
    if !waits {
        // An interrupted command may leave a thread that reads stdin or a file system that does not answer. Nobody waits for it.
        runtime.shutdown_background();
    }
    done
}

/// The runtime has threads for half of the processors. The other half is for the log, apply and the kernel's network, which
/// have threads of their own. With fewer threads, a task also wakes another more often on its own thread, without waking a
/// processor: on a machine with two processors, a single caller's creates took 0.64 ms with one thread and 0.76 ms with two.
fn runtime(command: &Command) -> std::io::Result<tokio::runtime::Runtime> {
    let (mut builder, processors) =
        (tokio::runtime::Builder::new_multi_thread(), std::thread::available_parallelism().map_or(1, usize::from));
    match command {
        // A sync has no such threads. Each file reads and writes at once, and each side lists. Without this limit, a long sync would collect
        // hundreds of threads for its short blocking calls, each with memory of its own.
        Command::Sync(args) => builder.worker_threads(processors).max_blocking_threads(2 * usize::from(args.threads) + 2),
        _ => builder.worker_threads(processors.div_ceil(2)),
    };
    builder.thread_keep_alive(farshore_client::internal::THREAD_IDLE_MAX).enable_all().build()
}

/// Keeps Linux from giving this process transparent huge pages, as Redis does. gRPC reserves the length that a message claims. With huge pages
/// its first byte takes 2 MiB of memory, and callers without a valid token could take gigabytes (law 27). In a sync or a mount, each thread for
/// blocking calls would take several such pages.
fn refuse_huge_pages() {
    // SAFETY: the call takes only numbers. It fails only on a kernel that has no such pages.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1_u64, 0_u64, 0_u64, 0_u64) };
}

fn is_service(command: &Command) -> bool {
    match command {
        Command::Node(args) => args.is_service(),
        Command::Bucket(_) | Command::Cache(_) | Command::Console(_) | Command::Mount(_) => true,
        Command::Gateway(_) | Command::Webdav(_) | Command::Csi(_) => true,
        Command::Worker(args) => args.is_service(),
        _ => false,
    }
}

/// Services log at info, other verbs only errors. `RUST_LOG` overrides both.
fn log_to_stderr(service: bool, is_node: bool) {
    // openraft's messages at info are useful only to its authors, and s3s logs each request of a stranger as an error.
    let level = if service { "info,openraft=error,s3s=off" } else { "error" };
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(level));
    let log =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(move || log_file::Stderr { is_node }).with_ansi(false);
    // When a full disk does not take a line, the library would say so on stderr too, and panic if that fails.
    log.log_internal_errors(false).init();
}

async fn run(command: Command) -> Done {
    match command {
        Command::Up(args) => commands::up::run(args).await,
        Command::Down(args) => commands::down::run(args).await,
        Command::Upgrade(args) => commands::upgrade::run(args).await,
        Command::Config(args) => commands::config::run(args).await,
        Command::Plan(args) => commands::plan::run(args).await,
        Command::Apply(args) => commands::apply::run(args).await,
        Command::Demo(args) => commands::demo::run(args).await,
        Command::Status(args) => commands::status::run(args).await,
        Command::Volume(action) => commands::volume::run(action).await,
        Command::Lag(args) => commands::lag::run(args).await,
        Command::Events(args) => commands::events::run(args).await,
        Command::Info(args) => commands::arrival::info(args).await,
        Command::Wait(args) => commands::arrival::wait(args).await,
        Command::Locate(args) => commands::arrival::locate(args).await,
        Command::Session(action) => commands::session::run(action).await,
        Command::Top(args) => commands::top::run(args).await,
        Command::Stats(args) => commands::stats::stats(args).await,
        Command::Profile(args) => commands::stats::profile(args).await,
        Command::Consistency(args) => commands::consistency::run(args).await,
        Command::Debug(action) => commands::debug::run(action).await,
        Command::Replication(args) => commands::replication::run(args).await,
        Command::Mirror(action) => commands::regions::mirror(action).await,
        Command::Zone(action) => commands::zone::run(action).await,
        Command::Handover(verb) => commands::handover::run(verb).await,
        Command::Doctor(args) => commands::doctor::run(args).await,
        Command::Heal(args) => commands::heal::run(args).await,
        Command::Scrub(args) => commands::scrub::run(args).await,
        Command::Fsck(args) => commands::fsck::run(args).await,
        Command::Gc(args) => commands::gc::run(args).await,
        Command::Format(args) => commands::format::run(args).await,
        Command::Destroy(args) => commands::destroy::run(args).await,
        Command::Token(action) => commands::token::run(action).await,
        Command::Certificate(action) => commands::certificate::run(action),
        Command::Audit(args) => commands::audit::run(args).await,
        Command::Backup(args) => commands::restore::list(args).await,
        Command::Restore(args) => commands::restore::run(args).await,
        Command::Load(args) => commands::load::load(args).await,
        Command::Dump(args) => commands::load::dump(args).await,
        Command::Adopt(args) => commands::load::adopt(args).await,
        Command::Completions { shell } => commands::manual::completions(shell),
        Command::Manual { directory } => commands::manual::pages(&directory),
        Command::Mount(args) => commands::mount::run(args).await,
        Command::Umount(args) => commands::umount::run(args).await,
        Command::Warmup(args) => commands::warmup::run(args).await,
        Command::Cache(args) => commands::cache::run(args).await,
        Command::Gateway(args) => commands::gateway::run(args).await,
        Command::Webdav(args) => commands::webdav::run(args).await,
        Command::Csi(args) => commands::csi::run(args).await,
        Command::Key(action) => commands::key::run(action).await,
        Command::Staged(args) => commands::staged::run(args).await,
        Command::Ls(args) => commands::paths::ls(args).await,
        Command::Cat(args) => commands::copy::cat(args).await,
        Command::Cp(args) => commands::copy::cp(args).await,
        Command::Import(args) => commands::import::run(args).await,
        Command::Sync(args) => commands::sync::run(args).await,
        Command::Clone(args) => commands::clone::run(args).await,
        Command::Rm(args) => commands::paths::rm(args).await,
        Command::Stat(args) => commands::paths::stat(args).await,
        Command::Snapshot(action) => commands::snapshot::run(action).await,
        Command::Trash(action) => commands::trash::run(action).await,
        Command::Quota(action) => commands::quota::run(action).await,
        Command::Summary(args) => commands::summary::run(args).await,
        Command::Worker(args) => commands::worker::run(args).await,
        Command::Bench(args) => commands::bench::run(args).await,
        Command::Mdtest(args) => commands::mdtest::run(args).await,
        Command::Node(args) => commands::node::run(args).await,
        Command::Bucket(args) => commands::bucket::run(args).await,
        Command::Console(args) => commands::console::run(args).await,
        Command::History(args) => commands::history::run(args).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Barrier};
    use std::thread;

    #[test]
    fn law_27_a_trickle_of_blocking_calls_does_not_keep_the_threads_of_a_burst() {
        const BURST: usize = 64;
        let runtime = runtime(&args::parse_from(["farshore", "mount", "demo", "point"].map(Into::into).into()).unwrap()).unwrap();
        let all_run = Arc::new(Barrier::new(BURST));
        let begin = |all_run: Arc<Barrier>| runtime.spawn_blocking(move || (all_run.wait(), thread::current().id()).1);
        let burst = Vec::from_iter(std::iter::repeat_n(all_run, BURST).map(begin));
        let burst: Vec<_> = burst.into_iter().map(|call| runtime.block_on(call).unwrap()).collect();
        let call = |_| {
            thread::sleep(std::time::Duration::from_millis(20));
            runtime.block_on(runtime.spawn_blocking(|| thread::current().id())).unwrap()
        };
        let later = Vec::from_iter((0..2 * BURST).map(call));
        let kept = burst.iter().filter(|thread| later[BURST..].contains(thread)).count();
        assert!(kept < BURST / 2, "{kept} threads");
    }
}
