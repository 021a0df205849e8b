//! Verbs of later versions. Help does not offer them. Each only says that it is not available yet, with exit code 2.

use clap::{Arg, ArgAction, Command};

/// The verb, and what it will do.
pub const LATER: [(&str, &str); 1] = [("sync", "copy between object stores")];

/// The verb for clap. It accepts any arguments.
pub fn command(name: &'static str, about: &str) -> Command {
    let rest = Arg::new("rest").action(ArgAction::Append).num_args(0..).trailing_var_arg(true).allow_hyphen_values(true);
    Command::new(name).hide(true).about(format!("(not available yet) {about}")).arg(rest.hide(true)).disable_help_flag(true)
}

/// Whether `name` is one of these verbs.
pub fn is_later(name: &str) -> bool {
    LATER.iter().any(|(later, _)| *later == name)
}
