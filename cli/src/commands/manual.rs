//! `farshore completions` and `farshore manual`: what shells and `man` need, from the same source as `--help`.

use crate::args::Cli;
use crate::error::{Done, EXIT_DONE, io_error};
use crate::output::print_bytes;
use clap::CommandFactory;
use std::path::Path;

pub fn completions(shell: clap_complete::Shell) -> Done {
    let mut script = vec![];
    clap_complete::generate(shell, &mut Cli::command(), "farshore", &mut script);
    print_bytes(&script);
    Ok(EXIT_DONE)
}

/// Writes a page for the program, and one for each verb.
pub fn pages(directory: &Path) -> Done {
    let written = std::fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(Cli::command(), directory));
    written.map(|()| EXIT_DONE).map_err(|error| io_error("write the pages to", directory, &error))
}
