//! Says what a failed exchange of a tree and its restored copy has left behind, and what to do.

use super::interruption::not_replaced;
use crate::{Error, volume_error};
use farshore_client::{FsError, FsErrorKind, Volume};
use farshore_types::name::printable;
use farshore_types::quota::Amount;
use farshore_types::{ErrorKind, Ino};

/// Most quotas that one error names.
const NAMED_MAX: usize = 10;

/// How far an exchange has come that did not succeed.
pub(super) enum Unfinished {
    /// The restored files need more than the quotas of these directories allow. So no name was moved.
    TooLarge(Vec<(Ino, Amount)>),
    /// A step has failed before any restored file was in its place, and the tree has its entries.
    Failed(FsError),
    /// The restored files have gone back to the copy. They may have taken along what programs wrote meanwhile.
    Undone(FsError),
    /// The tree is neither as it was nor restored, as after a kill.
    Incomplete(FsError),
}

impl From<FsError> for Unfinished {
    fn from(error: FsError) -> Unfinished {
        Unfinished::Failed(error)
    }
}

impl Unfinished {
    /// The error of a plan, which has made no copy.
    pub async fn foresee(self, client: &Volume, path: &str) -> Error {
        match self {
            Unfinished::TooLarge(all) => {
                let (limited, raises) = too_small(client, all).await;
                let what = format!("{path} cannot be replaced, because the restored files do not fit the quota of {limited}");
                Error::refused(printable(&what), printable(&format!("{raises}and try again")))
            }
            Unfinished::Failed(error) | Unfinished::Undone(error) | Unfinished::Incomplete(error) => volume_error(path, &error),
        }
    }

    /// `paths` are those of the tree and of its copy.
    pub async fn explain(self, client: &Volume, paths @ (path, copy): (&str, &str)) -> Error {
        let cause = |error: &FsError| client.session().quota_refusal(error).unwrap_or_else(|| error.to_string());
        let retry = |error: &FsError| match error.is(ErrorKind::QuotaExceeded) {
            true => format!("stop the programs that write into {path} or raise the quota, and repeat the command"),
            false => "remove the cause, and repeat the command".to_owned(),
        };
        let (what, fix) = match self {
            Unfinished::TooLarge(all) => {
                let (limited, raises) = too_small(client, all).await;
                (
                    format!("{path} is not replaced, because the restored files do not fit the quota of {limited}"),
                    format!("remove the restored copy {copy}, {raises}and repeat the command"),
                )
            }
            Unfinished::Failed(error) if had_no_effect(&error) => {
                let reason = match error.kind {
                    FsErrorKind::Refused(ErrorKind::Protected) => {
                        "it or its directory is immutable or append-only (see `lsattr`)"
                    }
                    FsErrorKind::Refused(ErrorKind::NotFound) => "a program has removed or renamed it, a part of it or its copy",
                    FsErrorKind::Refused(ErrorKind::QuotaExceeded) => {
                        &format!("new directories must take its entries, and {}", cause(&error))
                    }
                    _ => &format!("the exchange was refused ({error})"),
                };
                return not_replaced(paths, reason);
            }
            Unfinished::Failed(error) => {
                return volume_error(&format!("the exchange of {path} and its restored copy {copy}"), &error);
            }
            Unfinished::Undone(error) => (
                format!("{path} is not replaced: {}", cause(&error)),
                format!(
                    "remove the restored copy {copy}, but first take from it what programs have just written into {path}; {}",
                    retry(&error)
                ),
            ),
            Unfinished::Incomplete(error) => (
                format!("{path} lacks files, because its restore could neither finish nor go back: {}", cause(&error)),
                format!("keep {copy} and `.restoring-*` beside it, which have the former files; {}", retry(&error)),
            ),
        };
        Error::failed(printable(&what), printable(&fix))
    }
}

/// Names the directories whose quotas are too small, and says to what each must be raised.
async fn too_small(client: &Volume, all: Vec<(Ino, Amount)>) -> (String, String) {
    let (mut limited, mut raises) = (Vec::new(), String::new());
    let more = all.len().checked_sub(NAMED_MAX).filter(|more| *more > 0);
    for (ino, Amount { bytes, inodes }) in all.into_iter().take(NAMED_MAX) {
        let shown = client.path_of(ino).await.ok().flatten().unwrap_or_else(|| format!("directory {ino}"));
        raises += &format!("let the quota of {shown} allow {} KiB and {inodes} inodes, ", bytes.div_ceil(1024));
        limited.push(shown);
    }
    limited.extend(more.map(|more| format!("{more} more")));
    (limited.join(" and of "), raises)
}

fn had_no_effect(error: &FsError) -> bool {
    error.crosses_zones() || matches!(error.kind, FsErrorKind::Refused(kind) if kind != ErrorKind::Io)
}
