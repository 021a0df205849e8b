//! Decides whose request it is, and refuses what `dav-server` 0.11 would mishandle.

use crate::refusal::Refusal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dav_server::davpath::DavPath;
use farshore_client::Volume;
use farshore_server::{AccountError, Accounts, Actor};
use http::header::{AUTHORIZATION, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Uri};
use std::sync::Arc;

/// Most bytes of a path.
const PATH_BYTES_MAX: usize = 4096;

/// The names of a path, from the top.
pub(crate) type Names = Vec<Vec<u8>>;

pub(crate) fn names_of(path: &DavPath) -> Names {
    farshore_types::name::names_of(path.as_bytes()).map(<[u8]>::to_vec).collect()
}

/// What the library does not tell a file system about a request.
#[derive(Debug)]
pub(crate) struct Asked {
    pub method: Method,
    pub target: Names,
    /// That of a COPY or a MOVE.
    pub destination: Option<Names>,
    pub overwrites: bool,
    /// Whether it concerns the entries of a collection too.
    pub has_depth: bool,
    /// Whether the request depends on the state of its target.
    pub is_conditional: bool,
    /// Whether its header `If` has an ETag, which may be that of the destination.
    pub names_etag: bool,
}

fn credentials(head: &Parts) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = head.headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let pair = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(pair[..colon].to_vec()).ok()?, pair[colon + 1..].to_vec()))
}

/// Returns the login's name, the client that has its token's rights, and its actor.
pub(crate) async fn log_in(accounts: &Accounts, head: &Parts) -> Result<(String, Arc<Volume>, Actor), Refusal> {
    let unknown = || Refusal::new(StatusCode::UNAUTHORIZED, "the user or the password is missing or wrong");
    let (user, password) = credentials(head).ok_or_else(unknown)?;
    let account = accounts.find(&user).filter(|account| account.has_secret(&password)).ok_or_else(unknown)?;
    let volume = accounts.volume(&account, head.extensions.get().copied()).await.map_err(|error| match error {
        AccountError::Refused(why) => Refusal::forbidden(why),
        AccountError::Unavailable(why) => Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why),
    })?;
    match volume.is_read_only() && !matches!(head.method.as_str(), "GET" | "HEAD" | "OPTIONS" | "PROPFIND") {
        true => Err(Refusal::forbidden("this login can only read")),
        false => Ok((user, volume, accounts.actor(&account))),
    }
}

fn path(text: &str) -> Result<DavPath, Refusal> {
    let path = DavPath::new(text).map_err(|_| Refusal::bad_request("the path is malformed, or leads out of the share"))?;
    match path.as_bytes().len() > PATH_BYTES_MAX {
        true => Err(Refusal::new(StatusCode::URI_TOO_LONG, format!("a path has at most {PATH_BYTES_MAX} bytes"))),
        false => Ok(path),
    }
}

/// Also rewrites the headers that the library would read otherwise than this function.
pub(crate) fn check_head(head: &mut Parts) -> Result<Asked, Refusal> {
    if head.extensions.get::<farshore_server::HasFragment>().is_some() {
        return Err(Refusal::bad_request("write a # in a name as %23"));
    }
    let is_star = head.method == Method::OPTIONS && head.uri.path() == "*";
    let (target, headers) = (if is_star { Names::new() } else { names_of(&path(head.uri.path())?) }, &mut head.headers);
    let mut destination = None;
    match head.method.as_str() {
        "DELETE" if target.is_empty() => return Err(Refusal::forbidden("the top of the share cannot be deleted")),
        // Without the header the library leaves out the target itself.
        "PROPFIND" if headers.entry("depth").or_insert(HeaderValue::from(1)).as_bytes().eq_ignore_ascii_case(b"infinity") => {
            return Err(Refusal::forbidden("a listing has the depth 0 or 1"));
        }
        "COPY" | "MOVE" => {
            let uri = headers.get("destination").and_then(|value| Uri::try_from(value.as_bytes()).ok());
            let to = path(uri.ok_or_else(|| Refusal::bad_request("the header Destination is missing or malformed"))?.path())?;
            let names = destination.insert(names_of(&to));
            // The library deletes the destination first, and with it the source or a part of it.
            if names.starts_with(&target) || target.starts_with(names) {
                return Err(Refusal::forbidden("the source and the destination lie within each other"));
            }
            headers.insert("destination", to.as_url_string().try_into().expect("it is percent-encoded"));
        }
        _ => {}
    }
    let names_etag = headers.get_all("if").iter().any(|value| value.as_bytes().contains(&b'['));
    Ok(Asked {
        method: head.method.clone(),
        target,
        destination,
        overwrites: !headers.get("overwrite").is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"f")),
        has_depth: headers.get("depth").is_none_or(|depth| depth != "0"),
        names_etag,
        is_conditional: names_etag
            || [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE].iter().any(|name| headers.contains_key(name)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(method: &str, path: &str, (name, value): (&str, &str)) -> u16 {
        let mut head = http::Request::builder().method(method).uri(path).header(name, value).body(()).unwrap().into_parts().0;
        check_head(&mut head).map_or_else(|refusal| refusal.status.as_u16(), |_| 200)
    }

    #[test]
    fn what_would_leave_the_share_or_destroy_its_own_source_is_refused() {
        let long = "/name".repeat(1000);
        for (method, path, header, expected) in [
            ("MOVE", "/a/b", ("destination", "https://host/a/bc"), 200),
            ("MOVE", "/a/b", ("destination", "https://host/a/"), 403),
            ("MOVE", "/a/b", ("destination", "/a/c/%2e%2e"), 403),
            ("COPY", "/a", ("destination", "/a/b"), 403),
            ("COPY", "/a", ("destination", "/../b"), 400),
            ("COPY", "/a", ("depth", "0"), 400),
            ("DELETE", "/a/..", ("depth", "0"), 403),
            ("GET", "/a%2fb", ("depth", "0"), 400),
            ("GET", &long, ("depth", "0"), 414),
            ("PROPFIND", "/", ("depth", "Infinity"), 403),
            ("OPTIONS", "*", ("depth", "0"), 200),
        ] {
            assert_eq!(status(method, path, header), expected, "{method} {path} {header:?}");
        }
    }
}
