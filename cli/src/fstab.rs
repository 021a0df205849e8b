//! Mounts at boot: the helper `/sbin/mount.farshore`, which mount(8) runs, and the line that `mount --update-fstab` writes.
//!
//! [`options`] says which options a line there may have.

use crate::args::{self, Cli};
use crate::bucket_args::Source;
use crate::error::{CliError, io_error, io_failed};
use crate::mounting::options;
use crate::output::note;
use clap::parser::ValueSource;
use clap::{ArgAction, CommandFactory};
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;

const FSTAB: &str = "/etc/fstab";
/// mount(8) runs the first for a line of the table. It runs the second for a remount, by the type that the kernel shows.
const HELPERS: [&str; 2] = ["/sbin/mount.farshore", "/sbin/mount.fuse.farshore"];
/// Set for a `farshore mount` that the helper has started.
const ENV_HELPER: &str = "FARSHORE_MOUNT_HELPER";
/// Options whose values are paths.
const PATHS: [&str; 5] = ["dir", "encrypt-rsa-key", "log", "token", "topology"];
/// The option whose value is a list of paths.
const PATH_LIST: &str = "cache-dir";

/// What mount(8) asks of the helper.
#[derive(Debug)]
struct Call {
    /// The arguments of `farshore`.
    arguments: Vec<String>,
    /// Whether the options are only to be checked.
    is_fake: bool,
}

/// If this program was called as the helper, becomes `farshore mount`. Returns only otherwise, or with an error.
pub fn run_if_helper() -> Result<(), CliError> {
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default();
    if HELPERS.iter().all(|helper| Path::new(helper).file_name() != Path::new(&program).file_name()) {
        return Ok(());
    }
    let words: Result<Vec<String>, _> = words.map(|word| word.into_string()).collect();
    let words = words.map_err(|_| CliError::usage("an argument is not UTF-8", "use `farshore mount`"))?;
    let Call { arguments, is_fake } = call(&words, &std::fs::read_to_string(FSTAB).unwrap_or_default())?;
    if is_fake {
        let words = ["farshore".to_owned()].into_iter().chain(arguments).map(OsString::from).collect();
        match args::parse_from(options::expand(words)) {
            Ok(_) => std::process::exit(0),
            Err(error) => error.exit(),
        }
    }
    let mut command =
        std::process::Command::new(std::env::current_exe().map_err(|error| io_failed("find this program", &error))?);
    Err(io_failed("run `farshore mount`", &command.arg0("farshore").args(arguments).env(ENV_HELPER, "1").exec()))
}

/// Whether mount(8) has started this `farshore mount`.
pub fn is_helper() -> bool {
    std::env::var_os(ENV_HELPER).is_some()
}

/// Parses `SOURCE DIR [-sfnv] [-o OPTIONS] [-t TYPE]`. `table` is the text of `/etc/fstab`.
fn call(words: &[String], table: &str) -> Result<Call, CliError> {
    let usage =
        || CliError::usage("usage: mount.farshore VOLUME DIR [-sfnv] [-o OPTIONS]", "OPTIONS are those of `farshore mount`");
    let [source, dir, rest @ ..] = words else { return Err(usage()) };
    let (mut rest, mut letters, mut list) = (rest.iter(), String::new(), withheld(table, source, dir));
    while let Some(word) = rest.next() {
        match word.strip_prefix('-').ok_or_else(usage)? {
            "o" => list.extend(rest.next().ok_or_else(usage)?.split(',').filter(|option| !option.is_empty())),
            "t" => _ = rest.next().ok_or_else(usage)?,
            "N" => {
                return Err(CliError::usage("a volume cannot be mounted in another namespace", "run mount by `nsenter --mount`"));
            }
            more if more.chars().all(|letter| "sfnv".contains(letter)) => letters += more,
            _ => return Err(usage()),
        }
    }
    let mut arguments = vec!["mount".to_owned(), source.clone(), dir.clone(), "--background".to_owned()];
    for option in list {
        if letters.contains('s') && !options::is_known(option) {
            note(&format!("warning: the unknown option {option:?} is left out"));
        } else {
            arguments.push(format!("-o={option}"));
        }
    }
    Ok(Call { arguments, is_fake: letters.contains('f') })
}

/// The options of a mount's line that mount(8) does not pass on, because they are its defaults. They are not those of Farshore. The
/// options that it does pass on come later, and so override them.
fn withheld<'a>(table: &'a str, source: &str, dir: &str) -> Vec<&'a str> {
    let (source, dir) = (escape(source), escape(dir));
    let options = table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [first, on, "farshore", options, ..] if first == source && Path::new(on) == Path::new(&dir) => Some(options),
        _ => None,
    });
    options.unwrap_or_default().split(',').filter(|option| ["suid", "dev"].contains(option)).collect()
}

fn escape(field: &str) -> String {
    field.replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011").replace('\n', "\\012")
}

/// The long options of this process's `mount` command, as `/etc/fstab` has them. Keys have no values here. `more` are defaults that the
/// command has discovered; a given option overrides them.
pub fn given(more: &[(&str, &Path)]) -> Vec<String> {
    let cli = Cli::command();
    let matches = cli.clone().get_matches_from(options::command_line());
    let (command, matches) = cli.find_subcommand("mount").zip(matches.subcommand_matches("mount")).expect("this is `mount`");
    let mut options: Vec<(String, Option<String>)> = vec![];
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let is_given = matches.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
        let Some(name) =
            argument.get_long().filter(|name| is_given && !["background", "update-fstab", "takeover"].contains(name))
        else {
            continue;
        };
        let has_value = !matches!(argument.get_action(), ArgAction::SetTrue) && !is_key(name);
        let values = matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy().into_owned());
        options.extend(values.map(|value| (name.to_owned(), has_value.then_some(value))));
    }
    for (name, path) in more {
        if options.iter().all(|(given, _)| given != name) {
            options.push(((*name).to_owned(), Some(path.display().to_string())));
        }
    }
    let absolute = |path: &str| std::path::absolute(path).map_or(path.to_owned(), |path| path.display().to_string());
    let word = |(name, value): (String, Option<String>)| match value {
        None => name,
        Some(value) if PATHS.contains(&name.as_str()) => format!("{name}={}", absolute(&value)),
        Some(value) if name == "credentials" => format!("{name}={}", Source::parse(value.as_ref())),
        Some(value) if name == PATH_LIST => {
            format!("{name}={}", value.split(':').map(absolute).collect::<Vec<_>>().join(":"))
        }
        Some(value) => format!("{name}={value}"),
    };
    options.into_iter().map(word).collect()
}

fn is_key(name: &str) -> bool {
    name.contains("-key")
}

/// The fourth field of a line, from the options of [`given`] and those of `-o`.
pub fn field(given: &[String], generic: &[String]) -> Result<String, CliError> {
    let mut words = vec!["_netdev"];
    for word in given.iter().chain(generic).filter(|word| *word != "_netdev") {
        let name = word.split_once('=').map_or(word.as_str(), |(name, _)| name);
        if is_key(name) && given.contains(word) {
            return Err(CliError::usage(format!("--{name} would be in {FSTAB}, which everybody can read"), "use --token"));
        }
        if word.contains(',') {
            return Err(CliError::usage(format!("--{name}: {FSTAB} allows no comma in a value"), ""));
        }
        words.push(word);
    }
    // A mount with write-back first commits what the last boot has left, however long that takes.
    if words.contains(&"writeback") && !words.iter().any(|word| word.starts_with("x-systemd.mount-timeout=")) {
        words.push("x-systemd.mount-timeout=infinity");
    }
    Ok(words.join(","))
}

/// Makes the volume mount on `point` at boot.
pub fn update(source: &str, point: &Path, options: &str) -> Result<(), CliError> {
    let fstab = Path::new(FSTAB);
    let text = match std::fs::read_to_string(fstab) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| io_error("read", fstab, &error))?,
    };
    let text = with_line(&text, source, &point.display().to_string(), options)?;
    for helper in HELPERS.map(Path::new).into_iter().filter(|helper| helper.symlink_metadata().is_err()) {
        let linked = std::env::current_exe().and_then(|exe| std::os::unix::fs::symlink(exe, helper));
        linked.map_err(|error| io_error("make", helper, &error))?;
    }
    farshore_disk::rewrite_durably(fstab, text.as_bytes(), 0o644).map_err(|error| io_error("write", fstab, &error))
}

/// The table with this mount, in place of an earlier one of Farshore on the same directory.
fn with_line(table: &str, source: &str, point: &str, options: &str) -> Result<String, CliError> {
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
        let table = "#v /mnt farshore suid\nw /mnt farshore suid\nv /srv/ farshore dev,flip,suid 0 0\n";
        let of = |line: &str| call(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), table);
        let Call { arguments, is_fake } = of("farshore://a:1,b:1/v /mnt -n -o ro,token=/t,wrong -t fuse.farshore").unwrap();
        assert_eq!(arguments.join(" "), "mount farshore://a:1,b:1/v /mnt --background -o=ro -o=token=/t -o=wrong");
        let sloppy = of("v /mnt -sfv -o wrong,no-bgjob").unwrap();
        assert_eq!((is_fake, sloppy.is_fake, &sloppy.arguments[4..]), (false, true, &["-o=no-bgjob".to_owned()][..]));
        assert_eq!(of("v /srv -o nosuid,flip").unwrap().arguments[4..], ["-o=dev", "-o=suid", "-o=nosuid", "-o=flip"]);
        assert!(of("v").is_err() && of("v /mnt -o").is_err() && of("v /mnt -x").is_err());
    }

    #[test]
    fn a_line_with_write_back_has_no_timeout_unless_one_is_given() {
        let of = |generic: &[String]| field(&["writeback".to_owned()], generic).unwrap();
        assert_eq!(of(&[]), "_netdev,writeback,x-systemd.mount-timeout=infinity");
        assert_eq!(of(&["x-systemd.mount-timeout=1h".to_owned()]), "_netdev,writeback,x-systemd.mount-timeout=1h");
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
