//! Mounts at boot: the helper `/sbin/mount.farshore`, which mount(8) runs, and the line that `mount --update-fstab` writes.
//!
//! An option `NAME` or `NAME=VALUE` in `/etc/fstab` is `--NAME` of `farshore mount`.

use crate::args::Cli;
use crate::error::{CliError, io_error, io_failed};
use clap::parser::ValueSource;
use clap::{ArgAction, CommandFactory};
use std::os::unix::process::CommandExt;
use std::path::Path;

const FSTAB: &str = "/etc/fstab";
const HELPER: &str = "/sbin/mount.farshore";
/// Options that are for mount(8) and systemd, or that every mount has anyway.
const IGNORED: [&str; 10] = ["_netdev", "auto", "defaults", "noauto", "nodev", "nofail", "nosuid", "relatime", "noatime", "rw"];
/// Options whose values are paths.
const PATHS: [&str; 4] = ["cache-dir", "dir", "token", "topology"];

/// If this program was called as the helper, becomes `farshore mount`. Returns only otherwise, or with an error.
pub fn run_if_helper() -> Result<(), CliError> {
    let mut words = std::env::args_os();
    if words.next().as_deref().map(Path::new).and_then(Path::file_name) != Path::new(HELPER).file_name() {
        return Ok(());
    }
    let words: Result<Vec<String>, _> = words.map(|word| word.into_string()).collect();
    let arguments = arguments(&words.map_err(|_| CliError::usage("an argument is not UTF-8", "use `farshore mount`"))?)?;
    let exe = std::env::current_exe().map_err(|error| io_failed("find this program", &error))?;
    Err(io_failed("run `farshore mount`", &std::process::Command::new(exe).arg0("farshore").args(arguments).exec()))
}

/// The arguments of `farshore` for those of a helper: `SOURCE DIR [-snv] [-o OPTIONS]`.
fn arguments(words: &[String]) -> Result<Vec<String>, CliError> {
    let usage = || CliError::usage("usage: mount.farshore VOLUME DIR [-o OPTIONS]", "OPTIONS are those of `farshore mount`");
    let [source, dir, rest @ ..] = words else { return Err(usage()) };
    let mut arguments = vec!["mount".to_owned(), source.clone(), dir.clone(), "--background".to_owned()];
    let mut rest = rest.iter();
    while let Some(word) = rest.next() {
        match word.as_str() {
            "-s" | "-n" | "-v" => {}
            "-o" => arguments.extend(rest.next().ok_or_else(usage)?.split(',').filter_map(|option| match option {
                _ if option.is_empty() || option.starts_with("x-") || IGNORED.contains(&option) => None,
                "ro" => Some("--read-only".to_owned()),
                "allow_other" => Some("--allow-other".to_owned()),
                option => Some(format!("--{option}")),
            })),
            _ => return Err(usage()),
        }
    }
    Ok(arguments)
}

/// The options of this process's `mount` command, as `/etc/fstab` has them. `more` are defaults that the command has discovered; a given
/// option overrides them.
pub fn options(more: &[(&str, &Path)]) -> Result<String, CliError> {
    let cli = Cli::command();
    let matches = cli.clone().get_matches();
    let (command, matches) = cli.find_subcommand("mount").zip(matches.subcommand_matches("mount")).expect("this is `mount`");
    let mut options: Vec<(String, Option<String>)> = vec![("_netdev".to_owned(), None)];
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let is_given = matches.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
        let Some(name) = argument.get_long().filter(|name| is_given && !["background", "update-fstab"].contains(name)) else {
            continue;
        };
        if name.contains("-key") {
            return Err(CliError::usage(format!("--{name} would be in {FSTAB}, which everybody can read"), "use --token"));
        }
        let is_flag = matches!(argument.get_action(), ArgAction::SetTrue);
        let values = matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy().into_owned());
        options.extend(values.map(|value| (name.to_owned(), (!is_flag).then_some(value))));
    }
    for (name, path) in more {
        if options.iter().all(|(given, _)| given != name) {
            options.push(((*name).to_owned(), Some(path.display().to_string())));
        }
    }
    let absolute = |path: &str| std::path::absolute(path).map_or(path.to_owned(), |path| path.display().to_string());
    let word = |(name, value): (String, Option<String>)| match value {
        None => Ok(name),
        Some(value) if value.contains(',') => Err(CliError::usage(format!("--{name}: {FSTAB} allows no comma in a value"), "")),
        Some(value) if PATHS.contains(&name.as_str()) => {
            Ok(format!("{name}={}", value.split(':').map(absolute).collect::<Vec<_>>().join(":")))
        }
        Some(value) => Ok(format!("{name}={value}")),
    };
    Ok(options.into_iter().map(word).collect::<Result<Vec<_>, _>>()?.join(","))
}

/// Makes the volume mount on `point` at boot.
pub fn update(source: &str, point: &Path, options: &str) -> Result<(), CliError> {
    let fstab = Path::new(FSTAB);
    let text = match std::fs::read_to_string(fstab) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| io_error("read", fstab, &error))?,
    };
    let text = with_line(&text, source, &point.display().to_string(), options)?;
    if Path::new(HELPER).symlink_metadata().is_err() {
        let linked = std::env::current_exe().and_then(|exe| std::os::unix::fs::symlink(exe, HELPER));
        linked.map_err(|error| io_error("make", HELPER.as_ref(), &error))?;
    }
    farshore_disk::write_durably(fstab, text.as_bytes(), 0o644).map_err(|error| io_error("write", fstab, &error))
}

/// The table with this mount, in place of an earlier one of Farshore on the same directory.
fn with_line(table: &str, source: &str, point: &str, options: &str) -> Result<String, CliError> {
    let escape = |field: &str| field.replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011").replace('\n', "\\012");
    let (mut text, point) = (String::new(), escape(point));
    for line in table.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [first, on, "farshore", ..] if on == point && !first.starts_with('#') => {}
            [first, on, kind, ..] if on == point && !first.starts_with('#') => {
                return Err(CliError::failed(
                    format!("{FSTAB} mounts a file system of type {kind} on {point}"),
                    "remove that line first",
                ));
            }
            _ => text += &format!("{line}\n"),
        }
    }
    Ok(text + &format!("{} {point} farshore {} 0 0\n", escape(source), escape(options)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_a_helper_become_those_of_the_command() {
        let of = |line: &str| arguments(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).map(|words| words.join(" "));
        let words = of("farshore://a:1,b:1/v /mnt -n -o ro,_netdev,x-systemd.automount,token=/t,no-bgjob");
        assert_eq!(words.unwrap(), "mount farshore://a:1,b:1/v /mnt --background --read-only --token=/t --no-bgjob");
        assert!(of("v").is_err() && of("v /mnt -o").is_err() && of("v /mnt -f").is_err());
    }

    #[test]
    fn a_line_replaces_its_earlier_self_and_nothing_else() {
        let table = "#old /my\\040files ext4\n/dev/vda / ext4 defaults 0 1\n";
        let once = with_line(table, "v", "/my files", "_netdev").unwrap();
        let twice = with_line(&once, "v", "/my files", "_netdev,flip").unwrap();
        assert_eq!(twice, format!("{table}v /my\\040files farshore _netdev,flip 0 0\n"));
        assert!(with_line(table, "v", "/", "").unwrap_err().what.contains("ext4"));
    }
}
