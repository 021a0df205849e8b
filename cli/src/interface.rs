//! Compares the verbs, flags and topology keys that the parsers take, and the exit codes, with their lists in `interface/`.

mod page;

use crate::args::Cli;
use crate::error::{CliError, EXIT_DONE, EXIT_LATE, EXIT_UNKNOWN};
use clap::{Arg, Command, CommandFactory};
use farshore_control::Error;
use farshore_live::interface::{self, Entries};
use farshore_types::topology::{Topology, TopologyErrorKind};
use toml::{Table, Value};

/// A topology that has every key.
const EVERY_KEY: &str = include_str!("../../interface/topology.toml");
/// The tables whose keys are names that the operator chooses.
const NAMED: [&str; 5] = ["region", "region.*.sets", "volume", "volume.*.mirrors", "volume.*.targets"];

/// Every command, with each spelling of the words that lead to it.
fn commands(words: String, command: &Command) -> Vec<(String, &Command)> {
    let below =
        command.get_subcommands().flat_map(|verb| verb.get_all_aliases().chain([verb.get_name()]).map(move |name| (name, verb)));
    let below = below.flat_map(|(name, verb)| commands(format!("{words} {name}"), verb));
    below.chain([(words.clone(), command)]).collect()
}

/// The ways to write an argument. `name` is that of a positional one.
fn spellings(argument: &Arg, name: Option<String>) -> Vec<String> {
    let long = argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
    let short = argument.get_short().into_iter().chain(argument.get_all_short_aliases().unwrap_or_default());
    let names = long.map(|name| format!("--{name}")).chain(short.map(|letter| format!("-{letter}")));
    let action = argument.get_action();
    let plain = if action.takes_values() && name.is_none() { " VALUE" } else { "" };
    let choices = argument.get_possible_values().into_iter().filter(|_| action.takes_values());
    let choices = choices.flat_map(|choice| choice.get_name_and_aliases().map(|word| format!(" {word}")).collect::<Vec<_>>());
    let repeats = matches!(action, clap::ArgAction::Append).then(|| " ...".to_owned());
    let forms: Vec<String> = [plain.to_owned()].into_iter().chain(choices).chain(repeats).collect();
    let variable = argument.get_env().map(|name| format!("${}", name.display()));
    names.chain(name).flat_map(|name| forms.iter().map(move |form| format!("{name}{form}"))).chain(variable).collect()
}

#[test]
fn every_verb_and_flag_is_as_listed() {
    let (cli, mut found) = (Cli::command(), Entries::new());
    found.extend(cli.get_version().map(|_| "farshore --version".to_owned()));
    for (words, command) in commands("farshore".to_owned(), &cli) {
        let positional = command.get_positionals().filter(|argument| !argument.is_hide_set()).zip(1..);
        let positional = positional.flat_map(|(argument, number)| spellings(argument, Some(format!("ARGUMENT{number}"))));
        let options = command.get_arguments().filter(|argument| !argument.is_positional());
        found.extend(options.flat_map(|option| spellings(option, None)).chain(positional).map(|it| format!("{words} {it}")));
        found.insert(words);
    }
    interface::check("commands.txt", &found);
}

#[test]
fn every_exit_code_is_as_listed() {
    let wrong = Cli::command().try_get_matches_from(["farshore", "--no-such-flag"]).unwrap_err();
    let codes = [
        ("done", EXIT_DONE),
        ("failed", CliError::from(Error::failed("", "")).exit),
        ("invalid request", CliError::from(Error::invalid("", "")).exit),
        ("wrong arguments", wrong.exit_code().try_into().unwrap()),
        ("late", EXIT_LATE),
        ("unknown", EXIT_UNKNOWN),
        ("interrupted", CliError::ended_by(libc::SIGINT, "", "").exit),
    ];
    interface::check("exit-codes.txt", &codes.iter().map(|(meaning, code)| format!("{meaning} {code}")).collect());
}

#[test]
fn every_command_that_prints_json_has_its_keys_listed() {
    let names = std::fs::read_dir(interface::directory()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let entries: Entries = names.filter(|name| name.starts_with("json")).flat_map(|name| interface::listed(&name)).collect();
    let cli = Cli::command();
    let mut commands = commands(String::new(), &cli);
    commands.retain(|(_, command)| command.get_arguments().any(|argument| argument.get_long() == Some("json")));
    let is_listed =
        |verb: &&str| entries.iter().any(|entry| entry.strip_prefix(*verb).is_some_and(|rest| rest.starts_with([':', ' '])));
    let unlisted: Vec<&str> = commands.iter().map(|(words, _)| words.trim()).filter(|verb| !is_listed(verb)).collect();
    let fix = "run them in a scenario of chaos/live/tests/live/interface, and that scenario with FARSHORE_INTERFACE=add";
    // The scenarios that add these keys run after this test.
    assert!(unlisted.is_empty() || interface::is_adding(), "no list in interface/ has the JSON keys of {unlisted:?}: {fix}");
}

/// Calls `visit` for each table with fixed keys, with its path.
fn each_table(path: &str, value: &mut Value, visit: &mut impl FnMut(&str, &mut Table)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| each_table(&format!("{path}[]"), item, visit)),
        Value::Table(table) => {
            let is_named = NAMED.contains(&path);
            table.iter_mut().for_each(|(key, inner)| each_table(&join(path, if is_named { "*" } else { key }), inner, visit));
            if !is_named {
                visit(path, table);
            }
        }
        _ => {}
    }
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

/// The keys that the parser offers in the tables at `path`. It names them when it meets a key that resembles none.
fn offered(sample: &Value, path: &str) -> Vec<String> {
    let mut wrong = sample.clone();
    each_table("", &mut wrong, &mut |at, table| table.extend((at == path).then(|| ("z".repeat(20), Value::Integer(0)))));
    let error = Topology::parse(&toml::to_string(&wrong).unwrap(), "t").unwrap_err();
    assert_eq!(error.kind, TopologyErrorKind::UnknownKey, "{path}: {error}");
    error.mend.strip_prefix("the keys here are: ").unwrap().split(", ").map(|key| join(path, key)).collect()
}

#[test]
fn every_topology_key_is_as_listed() {
    if let Err(error) = Topology::parse(EVERY_KEY, "interface/topology.toml") {
        panic!("topologies rely on this key and its value, so bring it back: {error}");
    }
    let mut sample = Value::Table(EVERY_KEY.parse().unwrap());
    let (mut found, mut tables) = (Entries::new(), Entries::new());
    each_table("", &mut sample, &mut |path, table| {
        found.extend(table.keys().map(|key| join(path, key)));
        tables.insert(path.to_owned());
    });
    // A witness is read as a region's bucket is, and cannot have all of those keys at once.
    let offered =
        tables.iter().flat_map(|path| offered(&sample, path)).map(|key| key.replace("volume.*.witness.", "region.*.bucket."));
    let untried = &offered.collect::<Entries>() - &found;
    assert!(untried.is_empty(), "write {untried:?} into interface/topology.toml, and run this test with FARSHORE_INTERFACE=add");
    interface::check("topology.txt", &found);
}
