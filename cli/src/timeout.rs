//! The flag `--timeout`. No command passes its value on: [`read`] gives it to all waits of the process.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::time::Duration;

const NAME: &str = "timeout";

/// The commands that wait, apart from those that declare the flag themselves because it has a default there. The others ask once, or run until
/// they are stopped.
const WAITING: [&str; 55] = [
    "adopt",
    "backup",
    "cat",
    "clone",
    "config",
    "cp",
    "destroy",
    "dump",
    "failover",
    "fence",
    "format",
    "fsck",
    "gc",
    "heal",
    "key rotate",
    "load",
    "ls",
    "manifest dismiss",
    "manifest export",
    "manifest show",
    "node join",
    "node restart",
    "plan",
    "quota check",
    "quota delete",
    "quota get",
    "quota list",
    "quota set",
    "restore",
    "rm",
    "scrub",
    "staged upload",
    "stat",
    "summary",
    "sync",
    "import",
    "token create",
    "token list",
    "token revoke",
    "snapshot create",
    "snapshot delete",
    "snapshot list",
    "snapshot restore",
    "snapshot schedule",
    "snapshot unschedule",
    "trash empty",
    "trash list",
    "trash restore",
    "up",
    "upgrade",
    "zone add",
    "zone list",
    "zone balance",
    "zone move",
    "zone pin",
];

/// Adds the flag to a verb, or to the verbs below it.
pub fn offer(verb: Command) -> Command {
    let name = verb.get_name().to_owned();
    offer_at(&name, verb)
}

fn offer_at(words: &str, command: Command) -> Command {
    if WAITING.contains(&words) {
        let help = "Longest wait for a cluster, a bucket or a step, such as 30s or 5m";
        return command.arg(Arg::new(NAME).long(NAME).value_name("DURATION").value_parser(crate::moment::duration).help(help));
    }
    command.mut_subcommands(|below| offer_at(&format!("{words} {}", below.get_name()), below))
}

/// The value of the flag, if the command line has it.
pub fn read(matches: &ArgMatches) -> Option<Duration> {
    if let Some((_, below)) = matches.subcommand() {
        return read(below);
    }
    let timeout = *matches.try_get_one::<Duration>(NAME).ok()??;
    (matches.value_source(NAME) == Some(ValueSource::CommandLine)).then_some(timeout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::CommandFactory;

    fn timeout(line: &str) -> Option<Duration> {
        read(&Cli::command().try_get_matches_from(format!("farshore {line}").split(' ')).unwrap())
    }

    #[test]
    fn every_timeout_has_one_grammar_and_a_default_is_no_deadline() {
        let own =
            ["apply", "node add a", "mirror remove --region a", "switchover --to a", "failback --to a", "wait v --region a"];
        for verb in own.into_iter().chain(["up", "node restart a", "manifest show", "failover --to a"]) {
            let given = ["90", "90s", "1.5m", "1m30s"].map(|value| timeout(&format!("{verb} --timeout {value}")));
            assert_eq!((given, timeout(verb)), ([Some(Duration::from_secs(90)); 4], None), "{verb}");
        }
        assert_eq!([timeout("status"), timeout("replication other")], [None, None]);
    }
}
