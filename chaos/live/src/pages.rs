//! The examples on the pages of the manual, and the shell that runs them.

use crate::{World, binary};
use std::path::Path;
use std::process::Command;

/// A page in `docs`.
pub fn text(page: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page)).expect("the page exists")
}

/// The lines of all fenced blocks of a page that follow the comment `<!-- MARK -->`. There must be one.
pub fn blocks(page: &str, mark: &str) -> String {
    let lines = |fenced: &str| Some(fenced.split_once('\n')?.1.split_once("```")?.0.to_owned());
    let all: String = text(page).split(&format!("<!-- {mark} -->\n```")).skip(1).map(|it| lines(it).expect("it ends")).collect();
    assert!(!all.is_empty(), "{page} has no block after <!-- {mark} -->");
    all
}

impl World {
    /// A shell in a region that ends at the first failed command of `script`. Its path has `farshore`, and the rest of the directory `bin`.
    pub fn script(&self, region: &str, script: &str) -> Command {
        let programs = self.scratch("bin");
        if !programs.join("farshore").exists() {
            std::os::unix::fs::symlink(binary::farshore(), programs.join("farshore")).expect("the directory can be written");
        }
        let mut command = self.program_in(region, "sh".as_ref());
        command.args(["-ec", script]).env_remove("FARSHORE_TOKEN");
        command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("the tests have a path")));
        command
    }
}
