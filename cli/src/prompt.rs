//! Asks the operator before a step that cannot be undone.

use crate::error::{CliError, io_failed};
use crate::output::note;
use std::io::IsTerminal;

/// Reads one line from the terminal. Without one, the error has `outcome` and advises `option`.
pub fn ask(question: &str, outcome: &str, option: &str) -> Result<String, CliError> {
    if !std::io::stdin().is_terminal() {
        return Err(CliError::usage(
            format!("{outcome}, because nobody could be asked"),
            format!("repeat the command with {option}"),
        ));
    }
    note(question);
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(|error| io_failed("read the answer", &error))?;
    Ok(answer.trim().to_owned())
}

/// Fails with `outcome`, such as "nothing was changed", unless the operator types yes.
pub fn confirm(question: &str, outcome: &str) -> Result<(), CliError> {
    let answer = ask(&format!("{question} Type yes to go on."), outcome, "--yes")?;
    if answer.eq_ignore_ascii_case("yes") { Ok(()) } else { Err(CliError::failed(outcome, "")) }
}
