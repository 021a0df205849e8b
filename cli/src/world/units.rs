//! Lets systemd run the processes of a host.
//!
//! The units are those of the package, and are written only where that is not installed. A drop-in gives each the program and the paths of
//! this host, so an upgrade of the package still renews the rest.

use super::process::PROGRAM;
use crate::error::{CliError, io_error, io_failed};
use farshore_control::Deployment;
use farshore_control::internal::enrollment::Host;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const OWN: &str = "/etc/systemd/system";
const PACKAGED: [&str; 2] = ["/lib/systemd/system", "/usr/lib/systemd/system"];
const DROP_IN: &str = "deployment.conf";
/// The name and the text of each unit, and the words before and after the paths in its command. The node's unit starts the worker's.
const UNITS: [(&str, &str, [&str; 2]); 3] = [
    ("farshore-node@.service", include_str!("../../../packaging/farshore-node@.service"), ["node run %i", ""]),
    (
        "farshore-node-worker@.service",
        include_str!("../../../packaging/farshore-node-worker@.service"),
        ["worker --declared %i", ""],
    ),
    (
        "farshore-console.service",
        include_str!("../../../packaging/farshore-console.service"),
        ["console", " $FARSHORE_CONSOLE_OPTIONS"],
    ),
];

fn systemctl(words: &[&str], units: &[String]) -> Result<(), CliError> {
    let fix = "--systemd needs root, and a machine on which systemd runs";
    let ended = Command::new("systemctl").args(words).args(units).stdin(Stdio::null()).output();
    match ended.map_err(|error| CliError::failed(format!("cannot run systemctl: {error}"), fix))? {
        ended if ended.status.success() => Ok(()),
        ended => {
            let what = format!("`systemctl {}` has failed: {}", words.join(" "), String::from_utf8_lossy(&ended.stderr).trim());
            Err(CliError::failed(what, format!("{fix}; `journalctl -u 'farshore*'` has the units' logs")))
        }
    }
}

fn enabled(host: &Host, has_console: bool) -> Vec<String> {
    [format!("farshore-node@{}", host.node)].into_iter().chain(has_console.then(|| "farshore-console".to_owned())).collect()
}

fn drop_in(unit: &str) -> PathBuf {
    Path::new(OWN).join(format!("{unit}.d")).join(DROP_IN)
}

/// The file with the variables that the units need for the buckets.
pub fn environment_file(host: &Host) -> PathBuf {
    host.topology.with_file_name("units.env")
}

/// Whether a drop-in of the operator's gives one of the units variables.
pub fn has_own_environment() -> bool {
    let all = std::fs::read_dir(Path::new(OWN)).into_iter().flatten().flatten();
    let directories = all.filter(|entry| entry.file_name().to_string_lossy().starts_with("farshore-"));
    let files = directories.flat_map(|entry| std::fs::read_dir(entry.path()).into_iter().flatten().flatten());
    let mut texts = files.filter(|file| file.file_name() != DROP_IN).filter_map(|file| std::fs::read_to_string(file.path()).ok());
    texts.any(|text| text.lines().any(|line| line.starts_with("Environment")))
}

/// One word of a setting, in which systemd expands no specifier.
fn word(path: &Path) -> String {
    format!(
        "\"{}\"",
        path.display().to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('%', "%%")
    )
}

fn settings(verb: [&str; 2], [program, topology, dir]: [&Path; 3], writable: &[PathBuf]) -> String {
    let [topology, dir] = [topology, dir].map(|path| word(path).replace('$', "$$"));
    let writable: String =
        writable.iter().map(|path| format!("ReadWritePaths={}\n", word(path).replacen('"', "\"-", 1))).collect();
    format!(
        "[Service]\nExecStart=\nExecStart={} {} --topology {topology} --dir {dir}{}\n{writable}",
        word(program),
        verb[0],
        verb[1]
    )
}

fn is_hidden(path: &Path) -> bool {
    path.starts_with("/tmp") || path.starts_with("/var/tmp")
}

/// Why the units cannot read a file that exists. They run as root, but without the capability to pass over a mode.
pub fn obstacle(file: &Path) -> Option<String> {
    let real = file.canonicalize().ok()?;
    if is_hidden(file) || is_hidden(&real) {
        return Some(format!("the units have a /tmp of their own, and would not see {}", file.display()));
    }
    let is_closed = |path: &&Path| {
        path.metadata().is_ok_and(|found| {
            let class = if found.uid() == 0 {
                0o100
            } else if found.gid() == 0 {
                0o010
            } else {
                0o001
            };
            found.mode() & (if found.is_dir() { class } else { 4 * class }) == 0
        })
    };
    let closed = file.ancestors().chain(real.ancestors()).find(is_closed)?;
    Some(format!("the units lack root's capabilities, so the owner and the mode of {} keep them out", closed.display()))
}

/// Fails before anything is changed if the units could not run this deployment.
pub fn check(host: &Host, dir: &Path) -> Result<(), CliError> {
    let program = PROGRAM.as_ref().map_err(|error| io_failed("find this program", error))?;
    if let Some(path) = [program, &host.topology, dir].into_iter().find(|path| is_hidden(path)) {
        return Err(CliError::usage(
            format!("the units have a /tmp of their own, and would not see {}", path.display()),
            "use another place",
        ));
    }
    let other = std::fs::read_to_string(drop_in(UNITS[0].0))
        .is_ok_and(|known| !known.contains(&format!("--dir {}", word(dir).replace('$', "$$"))));
    if other {
        let what = format!("the units of this machine run another deployment, as {} says", drop_in(UNITS[0].0).display());
        return Err(CliError::failed(what, "leave --systemd out, or remove that one with `farshore down --purge --dir DIR`"));
    }
    systemctl(&["daemon-reload"], &[])
}

/// Installs the units, and starts them now and at every boot.
pub fn start(host: &Host, deployment: &Deployment) -> Result<(), CliError> {
    let (program, dir) = (PROGRAM.as_ref().map_err(|error| io_failed("find this program", error))?, deployment.dir.root());
    let buckets = deployment.topology.regions().iter().filter_map(|region| region.bucket.url.directory());
    let dir = &dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let writable = Vec::from_iter([host.topology.parent().unwrap_or(dir), dir].map(Path::to_owned).into_iter().chain(buckets));
    let write = |path: &Path, text: &str| {
        let made = std::fs::create_dir_all(path.parent().unwrap_or(path));
        made.and_then(|()| farshore_disk::write_durably(path, text.as_bytes(), 0o644))
            .map_err(|error| io_error("write", path, &error))
    };
    // This setting takes no quotes, and its path is a pattern.
    let file = environment_file(host).display().to_string().replace('%', "%%").replace(['\\', '\n', '\r', '['], "?");
    for (name, text, verb) in UNITS {
        if [OWN].into_iter().chain(PACKAGED).all(|directory| !Path::new(directory).join(name).exists()) {
            write(&Path::new(OWN).join(name), text)?;
        }
        let own = settings(verb, [program, &host.topology, dir], &writable);
        write(&drop_in(name), &format!("{own}EnvironmentFile=-{file}\n"))?;
    }
    systemctl(&["daemon-reload"], &[])?;
    systemctl(&["enable", "--now"], &enabled(host, host.runs_console(&deployment.topology)))
}

/// With `for_good`, they do not start at the next boot either.
pub fn stop(host: &Host, for_good: bool) -> Result<(), CliError> {
    let variables = environment_file(host);
    if for_good && variables.exists() {
        std::fs::remove_file(&variables).map_err(|error| io_error("remove", &variables, &error))?;
    }
    // A failed start may not have installed them.
    if !drop_in(UNITS[2].0).exists() {
        return Ok(());
    }
    systemctl(&["stop"], &[enabled(host, true), vec![format!("farshore-node-worker@{}", host.node)]].concat())?;
    if !for_good {
        return Ok(());
    }
    systemctl(&["disable"], &enabled(host, true))?;
    for (name, text, _) in UNITS {
        let (own, drop_in) = (Path::new(OWN).join(name), drop_in(name));
        std::fs::remove_file(&drop_in).map_err(|error| io_error("remove", &drop_in, &error))?;
        // The operator's own drop-ins and edits stay.
        let _ = std::fs::remove_dir(drop_in.parent().unwrap_or(&drop_in));
        if std::fs::read_to_string(&own).is_ok_and(|known| known == text) {
            let _ = std::fs::remove_file(own);
        }
    }
    systemctl(&["daemon-reload"], &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drop_in_has_the_command_of_its_unit_and_paths_stay_text() {
        let usual = ["/usr/bin/farshore", "/etc/farshore/topology.toml", "/var/lib/farshore"].map(Path::new);
        for (name, text, verb) in UNITS {
            let command = settings(verb, usual, &[]).lines().nth(2).unwrap().replace('"', "");
            assert!(text.lines().any(|line| line == command), "{name}: {command}");
        }
        let odd = Path::new("/a \"%i\" $B\nUser=c");
        let text = settings(["v", ""], [usual[0], odd, usual[2]], &[odd.to_owned()]);
        assert!(
            text.contains(r#"--topology "/a \"%%i\" $$B\nUser=c" "#)
                && text.contains(r#"ReadWritePaths="-/a \"%%i\" $B\nUser=c""#),
            "{text}"
        );
    }
}
