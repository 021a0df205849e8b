//! The encodings of the two structs that answers carry and that can grow: [`Attr`] and [`ExtentView`] (decision 0097).
//!
//! Postcard is positional, so a struct cannot simply get another member. Each of these has one member that is an enum. One more variant of
//! it carries a list of optional fields. A value without such fields has the bytes of version 1.
//!
//! The order of all variants here is part of the persisted and wire formats: append, never reorder.

use crate::{Attr, BucketId, ChunkRange, ExtentOrder, ExtentView, InodeFlags, NodeKind, Slice, Timestamp};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;

#[derive(Serialize, Deserialize)]
enum AttrField {
    Flags(InodeFlags),
    Holes(u64),
    Birth(Timestamp),
}

/// The variants of [`NodeKind`], and then the one with fields.
#[derive(Serialize, Deserialize)]
enum Kind {
    File,
    Directory,
    Symlink,
    Fifo,
    Socket,
    CharDevice,
    BlockDevice,
    WithFields(NodeKind, Vec<AttrField>),
}

impl Kind {
    fn join(kind: NodeKind, fields: Vec<AttrField>) -> Kind {
        match kind {
            _ if !fields.is_empty() => Kind::WithFields(kind, fields),
            NodeKind::File => Kind::File,
            NodeKind::Directory => Kind::Directory,
            NodeKind::Symlink => Kind::Symlink,
            NodeKind::Fifo => Kind::Fifo,
            NodeKind::Socket => Kind::Socket,
            NodeKind::CharDevice => Kind::CharDevice,
            NodeKind::BlockDevice => Kind::BlockDevice,
        }
    }

    fn split(self) -> (NodeKind, Vec<AttrField>) {
        let kind = match self {
            Kind::WithFields(kind, fields) => return (kind, fields),
            Kind::File => NodeKind::File,
            Kind::Directory => NodeKind::Directory,
            Kind::Symlink => NodeKind::Symlink,
            Kind::Fifo => NodeKind::Fifo,
            Kind::Socket => NodeKind::Socket,
            Kind::CharDevice => NodeKind::CharDevice,
            Kind::BlockDevice => NodeKind::BlockDevice,
        };
        (kind, Vec::new())
    }
}

impl Serialize for Attr {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            // This is the derived function, which names the members.
            return Attr::serialize(self, serializer);
        }
        let Attr { ino, kind, mode, uid, gid, nlink, size, holes, rdev, atime, mtime, ctime, version, flags, btime } = *self;
        let fields = [
            (!flags.is_empty()).then_some(AttrField::Flags(flags)),
            (holes > 0).then_some(AttrField::Holes(holes)),
            btime.map(AttrField::Birth),
        ];
        let kind = Kind::join(kind, fields.into_iter().flatten().collect());
        (ino, kind, mode, uid, gid, nlink, size, rdev, atime, mtime, ctime, version).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Attr {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Attr, D::Error> {
        if deserializer.is_human_readable() {
            return Attr::deserialize(deserializer);
        }
        let (ino, kind, mode, uid, gid, nlink, size, rdev, atime, mtime, ctime, version) =
            Deserialize::deserialize(deserializer)?;
        let (kind, fields) = Kind::split(kind);
        let mut attr = Attr { mode, uid, gid, nlink, size, rdev, atime, mtime, ctime, version, ..Attr::zero(ino, kind) };
        for field in fields {
            match field {
                AttrField::Flags(flags) => attr.flags = flags,
                AttrField::Holes(holes) => attr.holes = holes,
                AttrField::Birth(btime) => attr.btime = Some(btime),
            }
        }
        Ok(attr)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ExtentField {
    Offset(u32),
    StoredLengths(Vec<u32>),
}

/// The variants of an `Option`, and then the one with fields.
#[derive(Serialize, Deserialize)]
enum Origin {
    None,
    Some(BucketId),
    WithFields(Option<BucketId>, Vec<ExtentField>),
}

/// An extent in JSON, whose readers skip keys that they do not know. An extent that an old reader would misread has `slice_with_fields`
/// in place of `slice`, so that such a reader fails.
#[derive(Serialize, Deserialize)]
struct NamedExtent<'a> {
    order: ExtentOrder,
    ranges: Cow<'a, [ChunkRange]>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slice: Option<Cow<'a, Slice>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slice_with_fields: Option<(Cow<'a, Slice>, Vec<ExtentField>)>,
    origin: Option<BucketId>,
}

impl Serialize for ExtentView {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ExtentView { order, ranges, slice, origin, offset, stored_lengths } = self;
        let offset = (*offset > 0).then_some(ExtentField::Offset(*offset));
        let stored = (!stored_lengths.is_empty()).then(|| ExtentField::StoredLengths(stored_lengths.clone()));
        let fields: Vec<ExtentField> = offset.into_iter().chain(stored).collect();
        if serializer.is_human_readable() {
            let slice = Cow::Borrowed(slice);
            let (slice, slice_with_fields) = if fields.is_empty() { (Some(slice), None) } else { (None, Some((slice, fields))) };
            return NamedExtent { order: *order, ranges: ranges.into(), slice, slice_with_fields, origin: *origin }
                .serialize(serializer);
        }
        let origin =
            if fields.is_empty() { origin.map_or(Origin::None, Origin::Some) } else { Origin::WithFields(*origin, fields) };
        (order, ranges, slice, origin).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ExtentView {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ExtentView, D::Error> {
        let (mut view, fields) = if deserializer.is_human_readable() {
            let NamedExtent { order, ranges, slice, slice_with_fields, origin } = NamedExtent::deserialize(deserializer)?;
            let slice = slice.map(|slice| (slice, Vec::new())).or(slice_with_fields);
            let (slice, fields) = slice.ok_or_else(|| D::Error::missing_field("slice"))?;
            (ExtentView::new(order, ranges.into_owned(), slice.into_owned(), origin), fields)
        } else {
            let (order, ranges, slice, origin) = Deserialize::deserialize(deserializer)?;
            let (origin, fields) = match origin {
                Origin::None => (None, Vec::new()),
                Origin::Some(origin) => (Some(origin), Vec::new()),
                Origin::WithFields(origin, fields) => (origin, fields),
            };
            (ExtentView::new(order, ranges, slice, origin), fields)
        };
        for field in fields {
            match field {
                ExtentField::Offset(offset) => view.offset = offset,
                ExtentField::StoredLengths(lengths) => view.stored_lengths = lengths,
            }
        }
        Ok(view)
    }
}
