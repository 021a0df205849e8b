//! Lets a verb that takes a volume and a path take them in one word: `VOLUME:/PATH`, or a path in a mount.

use crate::deployment_args::DeploymentArgs;
use crate::error::CliError;
use crate::files;
use crate::mounting::path::{LastLink, resolve_as};
use farshore_control::internal::deployment::SCHEME;
use farshore_types::name::quoted;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// What the words of a command name. Whatever they leave out is `None`.
pub struct Place {
    pub volume: Option<String>,
    /// From the volume's root.
    pub path: Option<OsString>,
    /// That of the mount, if the command names no other.
    pub world: DeploymentArgs,
    /// Whether the path was written as one in a mount.
    is_mounted: bool,
}

/// Whether a word in the place of a volume's name has a path. No name has a slash or a dot.
pub fn has_path(word: &OsStr) -> bool {
    let word = word.as_bytes();
    !word.starts_with(SCHEME.as_bytes()) && (word.contains(&b'/') || matches!(word, b"." | b".."))
}

/// A verb's own option for the path, and its value.
type PathOption<'a, T> = (&'a str, Option<T>);

impl Place {
    /// In an option, `/PATH` begins at the volume's root. So a path in a mount must begin with `./` or `../` there.
    pub async fn of(
        volume: Option<impl AsRef<OsStr>>,
        option: PathOption<'_, impl AsRef<OsStr>>,
        world: DeploymentArgs,
    ) -> Result<Place, CliError> {
        Place::read(
            volume.as_ref().map(AsRef::as_ref),
            (option.0, option.1.as_ref().map(AsRef::as_ref)),
            LastLink::Followed,
            world,
        )
        .await
    }

    /// The same for a verb that is about a name itself, which may be that of a symbolic link.
    pub async fn named(
        volume: Option<impl AsRef<OsStr>>,
        option: PathOption<'_, impl AsRef<OsStr>>,
        world: DeploymentArgs,
    ) -> Result<Place, CliError> {
        Place::read(volume.as_ref().map(AsRef::as_ref), (option.0, option.1.as_ref().map(AsRef::as_ref)), LastLink::Kept, world)
            .await
    }

    async fn read(
        volume: Option<&OsStr>,
        (flag, value): PathOption<'_, &OsStr>,
        last: LastLink,
        world: DeploymentArgs,
    ) -> Result<Place, CliError> {
        match (volume.filter(|word| has_path(word)), value) {
            (Some(word), None) => Place::whole(word, last, world).await,
            (Some(word), Some(_)) => {
                Err(CliError::usage(format!("{} and {flag} both name a path", quoted(word.as_bytes())), "leave one of them out"))
            }
            (None, _) => {
                let volume = volume.map(|name| name.to_string_lossy().into_owned());
                Place { volume, path: None, world, is_mounted: false }.option((flag, value), last).await
            }
        }
    }

    pub async fn whole(word: &OsStr, last: LastLink, world: DeploymentArgs) -> Result<Place, CliError> {
        let (path, world) = resolve_as(word, last, world).await?;
        let is_mounted = !files::is_remote(word);
        Ok(Place { path: Some(OsString::from_vec(path.inside())), volume: Some(path.volume), world, is_mounted })
    }

    /// A second place in the same volume. Beside a path in a mount, it is one in a mount too.
    pub async fn beside(&self, flag: &str, value: Option<&OsStr>) -> Result<Place, CliError> {
        self.option((flag, value), LastLink::Kept).await
    }

    async fn option(&self, (flag, value): PathOption<'_, &OsStr>, last: LastLink) -> Result<Place, CliError> {
        // A variable that is not set must not stand for the whole volume.
        if value.is_some_and(OsStr::is_empty) {
            return Err(CliError::usage(format!("{flag} is empty"), "name a path; / is the whole volume"));
        }
        let is_relative = |word: &OsStr| word.as_bytes().starts_with(b"./") || word.as_bytes().starts_with(b"../");
        let Some(word) = value.filter(|word| self.is_mounted || files::is_remote(word) || is_relative(word)) else {
            let (volume, world) = (self.volume.clone(), self.world.clone());
            return Ok(Place { volume, path: value.map(OsStr::to_owned), world, is_mounted: false });
        };
        let place = Place::whole(word, last, self.world.clone()).await?;
        match &self.volume {
            Some(name) if place.volume.as_ref() != Some(name) => {
                Err(CliError::usage(format!("{flag} names a path in another volume than {name}"), "one volume at a time"))
            }
            _ => Ok(place),
        }
    }

    /// For a verb that must be given a volume.
    pub fn name(&self) -> String {
        self.volume.clone().unwrap_or_default()
    }

    /// For the verbs whose paths are text.
    pub fn text(&self) -> Result<Option<String>, CliError> {
        let wrong =
            |path: &OsString| CliError::usage(format!("{} is not UTF-8", quoted(path.as_bytes())), "name a directory above it");
        self.path.as_ref().map(|path| path.to_str().map(str::to_owned).ok_or_else(|| wrong(path))).transpose()
    }

    pub fn text_or_root(&self) -> Result<String, CliError> {
        Ok(self.text()?.unwrap_or_else(|| "/".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_path_is_named_once_and_in_one_volume() {
        for (volume, value, named) in [
            (Some("demo:/a/../b"), None, Ok((Some("demo"), Some("/b")))),
            (Some("demo"), Some("/b"), Ok((Some("demo"), Some("/b")))),
            (Some("demo"), Some("demo:/b"), Ok((Some("demo"), Some("/b")))),
            (None, Some("demo:/b"), Ok((Some("demo"), Some("/b")))),
            (None, Some("b"), Ok((None, Some("b")))),
            (Some("farshore://h:1/v"), None, Ok((Some("farshore://h:1/v"), None))),
            (Some("demo:/a"), Some("/b"), Err("both name a path")),
            (Some("demo"), Some("more:/b"), Err("another volume")),
            (Some("demo"), Some(""), Err("--path is empty")),
            (Some("/"), None, Err("no path in a volume")),
        ] {
            match (Place::of(volume, ("--path", value), DeploymentArgs::default()).await, named) {
                (Ok(place), Ok(named)) => assert_eq!((place.volume.as_deref(), place.text().unwrap().as_deref()), named),
                (Err(error), Err(says)) => assert!(error.what.contains(says), "{error}"),
                _ => panic!("{volume:?} {value:?}"),
            }
        }
    }
}
