//! The list of options that `-o` and `/etc/fstab` have. `NAME` or `NAME=VALUE` there is `--NAME` of `farshore mount`, a flag of the
//! kernel such as `noexec`, or a word for mount(8) and systemd.

use crate::commands::mount;
use clap::Args;
use farshore_client::fuse::MountFlags;
use farshore_types::topology::nearest;
use std::ffi::OsString;

pub const REMOUNT: &str = "remount";
/// Options that mount(8) and systemd have acted on before they start the mount, and those that describe every mount of Farshore.
/// mount(8) adds the flags that `user` implies.
const NOT_OURS: &str = "_netdev auto noauto defaults nofail comment helper uhelper user nouser users nousers owner noowner group \
    nogroup silent loud iversion noiversion nomand default_permissions user_id group_id";

/// The long options of `farshore mount`, without their dashes.
fn own_names() -> Vec<String> {
    let command = mount::Args::augment_args(clap::Command::new("mount"));
    let names = command.get_arguments().flat_map(|it| it.get_long().into_iter().chain(it.get_all_aliases().unwrap_or_default()));
    names.map(str::to_owned).collect()
}

/// The argument that an option stands for, if it is one of `farshore mount`. FUSE writes underscores, as in `allow_other`.
fn own(option: &str) -> Option<String> {
    let (name, value) = option.split_at(option.find('=').unwrap_or(option.len()));
    let name = name.replace('_', "-");
    own_names().contains(&name).then(|| format!("--{name}{value}"))
}

/// Checks an option that is not one of `farshore mount`.
pub fn generic(option: &str) -> Result<String, String> {
    let name = option.split_once('=').map_or(option, |(name, _)| name);
    let is_for_others = NOT_OURS.split(' ').any(|word| word == name) || name.starts_with("x-") || name.starts_with("X-");
    if is_for_others || option == REMOUNT || MountFlags::default().with(option).is_some() {
        return Ok(option.to_owned());
    }
    if let Some(advice) = super::juicefs::advice(option) {
        return Err(advice);
    }
    let own = own_names();
    let flags: Vec<&str> = MountFlags::words().collect();
    Err(match nearest(name, own.iter().map(String::as_str).chain(flags)) {
        Some(near) => format!("there is no such option; did you mean {near:?}?"),
        None => {
            "there is no such option; write one of `farshore help mount` without its dashes, or one such as noexec".to_owned()
        }
    })
}

pub fn is_known(option: &str) -> bool {
    own(option).is_some() || generic(option).is_ok()
}

/// The kernel's flags after these options. Of two that contradict each other, the later one counts.
pub fn flags(options: &[String]) -> MountFlags {
    options.iter().fold(MountFlags::default(), |flags, option| flags.with(option).unwrap_or(flags))
}

/// The command line of this process, after [`expand`].
pub fn command_line() -> Vec<OsString> {
    expand(std::env::args_os().collect())
}

/// Replaces each list of `farshore mount -o` by long options, and by one `-o` for each generic option.
pub fn expand(words: Vec<OsString>) -> Vec<OsString> {
    if words.get(1).is_none_or(|verb| verb != "mount") {
        return words;
    }
    let (mut expanded, mut words) = (vec![], words.into_iter().peekable());
    while let Some(word) = words.next_if(|word| word != "--") {
        let text = word.to_str().unwrap_or_default();
        let Some(attached) = text.strip_prefix("-o").or_else(|| text.strip_prefix("-do")) else {
            expanded.push(word);
            continue;
        };
        expanded.extend(text.starts_with("-d").then(|| "-d".into()));
        let list = match attached {
            "" => words.next_if(|list| list.to_str().is_some()).and_then(|list| list.into_string().ok()),
            attached => Some(attached.trim_start_matches('=').to_owned()),
        };
        match list {
            Some(list) => {
                let options = list.split(',').filter(|option| !option.is_empty());
                expanded.extend(options.map(|option| own(option).unwrap_or_else(|| format!("-o={option}")).into()));
            }
            // The parser says what is wrong.
            None => expanded.push("-o".into()),
        }
    }
    expanded.extend(words);
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(line: &str) -> String {
        expand(line.split(' ').map(OsString::from).collect()).join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn a_list_of_options_becomes_the_arguments_of_the_command() {
        let once = expanded("farshore mount v -o ro,allow_other,,cache_dir=/a_b -ouser=ada -do flip -- -o");
        assert_eq!(once, "farshore mount v -o=ro --allow-other --cache-dir=/a_b -o=user=ada -d --flip -- -o");
        assert_eq!(expanded(&once), once);
        assert_eq!(expanded("farshore cp -o a,b"), "farshore cp -o a,b");
        assert!(generic("noexex").unwrap_err().contains("\"noexec\"") && generic("regio=x").unwrap_err().contains("\"region\""));
        assert!(["x-systemd.automount", "user", "nogroup", "comment=x", "sync"].into_iter().all(is_known) && !is_known("ro=1"));
        assert_eq!(flags(&["ro", "noexec", "rw", "exec"].map(str::to_owned)), MountFlags::default());
    }
}
