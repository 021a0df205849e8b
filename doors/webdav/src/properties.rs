//! The properties that clients set (law 26). Each is the attribute `user.webdav.{NAMESPACE}NAME`, whose value is the property's element.

use crate::refusal::Refusal;
use crate::visit::Visit;
use dav_server::fs::DavProp;
use farshore_client::internal::SetAttr;
use farshore_client::internal::Use;
use farshore_client::{FsError, Volume};
use farshore_types::xattr::MAX_XATTR_NAME;
use farshore_types::{Attr, ErrorKind, TimeChange, Timestamp, Xattr, XattrMode};
use http::StatusCode;
use std::collections::BTreeMap;
use std::time::SystemTime;
use xmltree::Element;

const PREFIX: &str = "user.webdav.";

fn is_property(name: &[u8]) -> bool {
    name.starts_with(PREFIX.as_bytes())
}

fn attribute(namespace: Option<&str>, name: &str) -> Vec<u8> {
    format!("{PREFIX}{{{}}}{name}", namespace.unwrap_or_default()).into_bytes()
}

async fn stored(volume: &Volume, attr: &Attr) -> Result<Vec<Xattr>, FsError> {
    Ok(volume.xattrs(attr).await?.iter().filter(|xattr| is_property(&xattr.name)).cloned().collect())
}

/// Leaves out what a mount has written and is not the element that its name promises.
fn property(xattr: Xattr) -> Option<DavProp> {
    let Element { name, prefix, namespace, .. } = crate::xml::parse(&xattr.value)?;
    (attribute(namespace.as_deref(), &name) == xattr.name).then_some(DavProp { name, prefix, namespace, xml: Some(xattr.value) })
}

pub(crate) async fn all(volume: &Volume, attr: &Attr) -> Result<Vec<DavProp>, FsError> {
    Ok(stored(volume, attr).await?.into_iter().filter_map(property).collect())
}

pub(crate) async fn copy(volume: &Volume, from: &Attr, to: &Attr) -> Result<(), FsError> {
    volume.replace_xattrs(to, &stored(volume, from).await?, is_property).await
}

async fn write(volume: &Volume, attr: &Attr, name: &[u8], value: Option<&[u8]>) -> Result<(), FsError> {
    let written = match value {
        Some(value) => volume.set_xattr(attr.ino, name, value, XattrMode::Set).await,
        None => volume.remove_xattr(attr.ino, name).await,
    };
    match written {
        Err(error) if error.is(ErrorKind::NoXattr) => Ok(()),
        written => written.map(drop),
    }
}

/// Sets and removes properties. If one change fails, those before it are taken back.
pub(crate) async fn patch(
    volume: &Volume,
    attr: &Attr,
    patch: Vec<(bool, DavProp)>,
) -> Result<Vec<(StatusCode, DavProp)>, FsError> {
    let name_of = |property: &DavProp| attribute(property.namespace.as_deref(), &property.name);
    let fits = |property: &DavProp| name_of(property).len() <= MAX_XATTR_NAME;
    let all_fit = patch.iter().all(|(_, property)| fits(property));
    if all_fit {
        let wanted: BTreeMap<Vec<u8>, Option<&[u8]>> =
            patch.iter().map(|(sets, property)| (name_of(property), property.xml.as_deref().filter(|_| *sets))).collect();
        let before = stored(volume, attr).await?;
        for (done, (name, value)) in wanted.iter().enumerate() {
            let Err(error) = write(volume, attr, name, *value).await else { continue };
            for name in wanted.keys().take(done) {
                write(volume, attr, name, before.iter().find(|old| old.name == *name).map(|old| &old.value[..])).await?;
            }
            return Err(error);
        }
    }
    let status = |property: &DavProp| match (all_fit, fits(property)) {
        (true, _) => StatusCode::OK,
        (false, true) => StatusCode::FAILED_DEPENDENCY,
        (false, false) => StatusCode::INSUFFICIENT_STORAGE,
    };
    Ok(patch.into_iter().map(|(_, property)| (status(&property), DavProp { xml: None, ..property })).collect())
}

/// The time of modification that Windows sets after it has copied a file. The library accepts it, and drops it.
pub(crate) fn windows_time(document: &Element) -> Option<SystemTime> {
    let properties =
        document.get_child(("set", "DAV:")).filter(|_| document.name == "propertyupdate")?.get_child(("prop", "DAV:"))?;
    let time = properties.get_child(("Win32LastModifiedTime", "urn:schemas-microsoft-com:"))?.get_text()?;
    httpdate::parse_http_date(time.trim()).ok()
}

/// Sets that time if the library's answer says that all properties were set.
pub(crate) async fn set_windows_time(visit: &Visit, time: SystemTime, answer: &[u8]) -> Result<(), Refusal> {
    let answer = String::from_utf8_lossy(answer);
    let is_done = answer.matches("HTTP/1.1 ").count() == answer.matches("HTTP/1.1 200").count();
    if let Some(Some(attr)) = visit.seen.get().filter(|_| is_done && visit.asked.method == "PROPPATCH") {
        visit.actor.check(&visit.volume, attr, Use::Describe).await?;
        let secs = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
        let mtime = Some(TimeChange::At(Timestamp { secs, nanos: 0 }));
        visit.volume.setattr(attr.ino, SetAttr { mtime, ..SetAttr::default() }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_property_has_a_golden_name_and_is_shown_only_as_what_that_promises() {
        let shown = |value: &str| property(Xattr { name: b"user.webdav.{urn:a}colour".into(), value: value.into() });
        assert_eq!(shown(r#"<x:colour xmlns:x="urn:a">red</x:colour>"#).unwrap().name, "colour");
        assert!(shown(r#"<getetag xmlns="DAV:">1</getetag>"#).is_none() && shown("red").is_none());
    }
}
