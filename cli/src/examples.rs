//! Ends the help of each verb with an example. `examples.txt` has one line for each, without the program's name.

use clap::Command;

const EXAMPLES: &str = include_str!("examples.txt");

/// The first line that begins with these verbs. For a verb with others below it, that may be the example of one of those.
fn example(verbs: &str) -> Option<&'static str> {
    EXAMPLES.lines().find(|line| line.strip_prefix(verbs).is_some_and(|rest| rest.is_empty() || rest.starts_with(' ')))
}

/// Adds the examples to a verb, and to the verbs below it.
pub fn append(verb: Command) -> Command {
    let name = verb.get_name().to_owned();
    append_at(&name, verb)
}

fn append_at(verbs: &str, command: Command) -> Command {
    let command = command.mut_subcommands(|below| append_at(&format!("{verbs} {}", below.get_name()), below));
    let Some(line) = example(verbs) else { return command };
    let before = command.get_after_help().map(|help| format!("{help}\n\n")).unwrap_or_default();
    command.after_help(format!("{before}Example:\n  farshore {line}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, parse_from};
    use clap::CommandFactory;

    /// What is wrong with the ends of the helps of a command's verbs.
    fn faults(verbs: &str, command: &Command) -> Vec<String> {
        let mut found = Vec::new();
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            let (verbs, help) = (format!("{verbs} {}", below.get_name()), below.clone().render_long_help().to_string());
            match help.rsplit_once("Example:\n").map(|(_, line)| line.trim()).filter(|line| line.starts_with(&verbs)) {
                Some(line) => found.extend(
                    parse_from(line.split_whitespace().map(Into::into).collect()).err().map(|error| format!("{line}: {error}")),
                ),
                None => found.push(format!("{verbs} has no example")),
            }
            found.extend(faults(&verbs, below));
        }
        found
    }

    #[test]
    fn the_help_of_each_verb_ends_with_an_example_that_the_parser_takes() {
        let found = faults("farshore", &Cli::command());
        assert!(found.is_empty(), "correct cli/src/examples.txt:\n{}", found.join("\n"));
        let planted = Cli::command().subcommand(Command::new("melt"));
        let planted =
            faults("farshore", &planted.mut_subcommand("lag", |lag| lag.after_help("Example:\n  farshore lag --colour")));
        assert!(
            planted.len() == 2 && planted[0].contains("melt has no example") && planted[1].contains("--colour"),
            "{planted:?}"
        );
    }
}
