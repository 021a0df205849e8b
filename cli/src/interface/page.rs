//! Makes `docs/reference/COMMANDS.md` from the parser of the command line, and compares the committed page with it.

use crate::args::{Cli, GROUPS};
use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, CommandFactory};
use farshore_live::interface;
use std::path::Path;

const INTRODUCTION: &str = "# Commands

Every verb and flag of `farshore`, with the texts of `farshore help COMMAND`. [DEPLOYMENT](../operating/DEPLOYMENT.md) shows the commands by task, and
[VALUES](VALUES.md) says how to write sizes, rates, durations and moments.

<!-- Generated from the help texts. To update it: FARSHORE_INTERFACE=add cargo test -p farshore -- interface -->
";
/// The options that most verbs have. The page explains them once, with the texts of the first verb that has them.
const COMMON: [&str; 3] = ["topology", "dir", "token"];
const TABLE_HEAD: &str = "\n| argument | meaning |\n|---|---|\n";

/// The page of a program whose verbs are in these groups.
fn page(cli: Command, groups: &[(&str, &str)]) -> String {
    let mut cli = cli.disable_help_subcommand(true);
    cli.build();
    let option = |name| cli.get_subcommands().flat_map(Command::get_arguments).find(|option| option.get_long() == Some(name));
    let common: Vec<String> = COMMON.into_iter().filter_map(option).map(row).collect();
    let mut page = format!("{INTRODUCTION}\n| group | verbs |\n|---|---|\n");
    for (title, verbs) in groups {
        let links: Vec<String> = verbs.split(' ').map(|verb| format!("[{verb}](#farshore-{verb})")).collect();
        page += &format!("| {title} | {} |\n", links.join(", "));
    }
    page += &format!("\n## Common options\n{TABLE_HEAD}{}", common.concat());
    for (title, verbs) in groups {
        page += &format!("\n## {title}\n");
        for verb in verbs.split(' ') {
            page += &section(&format!("farshore {verb}"), cli.find_subcommand(verb).unwrap(), &common);
        }
    }
    page
}

/// The text about a command, followed by that about each command below it. `common` has the rows of the common options.
fn section(words: &str, command: &Command, common: &[String]) -> String {
    let mut text = format!("\n### {words}\n{}", paragraphs(command.get_long_about().or(command.get_about())));
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    text += &format!("\n```\n{}\n```\n", usage.join("\n"));
    let offered = command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_long() != Some("help"));
    let (shared, mut own): (Vec<&Arg>, Vec<&Arg>) = offered.partition(|argument| common.contains(&row(argument)));
    own.sort_by_key(|argument| !argument.is_positional());
    if !own.is_empty() {
        text += TABLE_HEAD;
        text.extend(own.into_iter().map(row));
    }
    if !shared.is_empty() {
        let names: Vec<String> = shared.iter().filter_map(|option| option.get_long()).map(|name| format!("`--{name}`")).collect();
        text += &format!("\n[Common options](#common-options): {}.\n", names.join(", "));
    }
    text += &paragraphs(command.get_after_long_help().or(command.get_after_help()));
    for below in command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help") {
        text += &section(&format!("{words} {}", below.get_name()), below, common);
    }
    text
}

/// An argument's line in a table.
fn row(argument: &Arg) -> String {
    let short = argument.get_short().into_iter().chain(argument.get_visible_short_aliases().unwrap_or_default());
    let long = argument.get_long().into_iter().chain(argument.get_visible_aliases().unwrap_or_default());
    let names: Vec<String> = short.map(|letter| format!("-{letter}")).chain(long.map(|name| format!("--{name}"))).collect();
    let mut form = names.join(", ");
    let help = argument.get_long_help().or(argument.get_help()).map(StyledStr::to_string);
    let mut sentences: Vec<String> = help.into_iter().collect();
    if argument.get_action().takes_values() {
        let value = argument.get_value_names().map_or(argument.get_id().as_str().to_uppercase(), |names| names.join(" "));
        let repeats = if matches!(argument.get_action(), ArgAction::Append) && !value.ends_with("...") { "..." } else { "" };
        form = format!("{form} {value}{repeats}");
        sentences.extend(choices(argument));
        let defaults = argument.get_default_values().iter().filter(|_| !argument.is_hide_default_value_set());
        sentences.extend(defaults.map(|value| format!("Default: `{}`", value.display())));
    }
    sentences.extend(argument.get_env().map(|name| format!("Variable: `${}`", name.display())));
    let sentences: Vec<&str> = sentences.iter().map(|sentence| sentence.trim_end_matches('.')).collect();
    let meaning = escape(&sentences.join(". ").split_whitespace().collect::<Vec<_>>().join(" "));
    format!("| `{}` | {} |\n", form.trim().replace('|', "\\|"), meaning.replace('|', "\\|"))
}

/// The values that an argument takes: a sentence for each, or one list if none has a help.
fn choices(argument: &Arg) -> Vec<String> {
    let mut choices = argument.get_possible_values();
    choices.retain(|choice| !choice.is_hide_set());
    let sentences = choices.iter().map(|choice| {
        format!("`{}`{}", choice.get_name(), choice.get_help().map(|help| format!(": {help}")).unwrap_or_default())
    });
    let sentences: Vec<String> = sentences.collect();
    if choices.is_empty() || choices.iter().any(|choice| choice.get_help().is_some()) {
        return sentences;
    }
    vec![format!("One of {}", sentences.join(", "))]
}

/// A help text as Markdown. A paragraph with indented lines keeps its layout.
fn paragraphs(help: Option<&StyledStr>) -> String {
    let paragraph = |text: &str| {
        if text.lines().any(|line| line.starts_with(' ')) {
            format!("\n```\n{text}\n```\n")
        } else {
            format!("\n{}\n", escape(text))
        }
    };
    help.map(StyledStr::to_string).unwrap_or_default().trim_end().split_terminator("\n\n").map(paragraph).collect()
}

/// Keeps Markdown from reading the text outside of backticks as tags or emphasis.
fn escape(text: &str) -> String {
    let part = |(at, part): (usize, &str)| match at % 2 {
        0 => part.replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(part).collect::<Vec<_>>().join("`")
}

/// Fails with the first line in which the file differs from the page, unless it `writes` the page into the file.
fn compare(file: &Path, page: &str, writes: bool) -> Result<(), String> {
    if writes {
        std::fs::write(file, page).unwrap();
    }
    let committed = std::fs::read_to_string(file).unwrap();
    if committed == page {
        return Ok(());
    }
    let equal = committed.lines().zip(page.lines()).take_while(|(one, other)| one == other).count();
    let wanted = page.lines().nth(equal).unwrap_or_default();
    Err(format!("{}: the help has {wanted:?} here: run this test with FARSHORE_INTERFACE=add, and commit the page", equal + 1))
}

#[test]
fn the_page_of_commands_says_what_the_help_says() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/COMMANDS.md");
    if let Err(complaint) = compare(&file, &page(Cli::command(), &GROUPS), interface::is_adding()) {
        panic!("docs/reference/COMMANDS.md:{complaint}");
    }
}

#[test]
fn a_planted_flag_is_found_and_written_and_a_hidden_one_is_left_out() {
    let with = |flag: Arg| page(Cli::command().mut_subcommand("lag", |lag| lag.arg(flag)), &GROUPS);
    let flag = Arg::new("planted").long("planted").value_name("SIZE").default_value("4").help("Either <a> | `<b>`");
    let file = tempfile::NamedTempFile::new().unwrap();
    assert_eq!(compare(file.path(), &with(flag.clone().hide(true)), true), Ok(()));
    assert!(!std::fs::read_to_string(&file).unwrap().contains("--planted"));

    let planted = with(flag);
    assert!(planted.contains("\n| `--planted SIZE` | Either \\<a> \\| `<b>`. Default: `4` |\n"), "{planted}");
    let complaint = compare(file.path(), &planted, false).unwrap_err();
    assert!(complaint.contains("--planted SIZE"), "{complaint}");
    assert_eq!(compare(file.path(), &planted, true), Ok(()));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), planted);
}
