//! Gives an answer the form that its client can decode. What the client can do without is left out. What it would misread becomes the
//! error [`ErrorKind::Unsupported`].

use crate::{Attr, Capabilities, ErrorKind, Features, InodeFlags, Outcome, Query, QueryReply, Reply};

/// The version that introduced [`Attr::flags`] and [`Attr::holes`].
const FLAGS_SINCE: u32 = 2;

impl Capabilities {
    /// The outcome of an operation, in this client's form.
    pub fn downgrade_outcome(self, mut outcome: Outcome) -> Outcome {
        if let Ok(Reply::Attr(attr) | Reply::Removed(attr)) = &mut outcome {
            self.downgrade_attr(attr);
        }
        outcome.map_err(|kind| self.downgrade_error(kind))
    }

    /// The answer to `query`, in this client's form. The client can list, rename and remove a file that it cannot open.
    pub fn downgrade_answer(self, query: &Query, answer: Result<QueryReply, ErrorKind>) -> Result<QueryReply, ErrorKind> {
        let mut reply = answer.map_err(|kind| self.downgrade_error(kind))?;
        let needed = match &reply {
            QueryReply::Attr(attr) if matches!(query, Query::Open { .. }) => attr.flags.needed_features(),
            QueryReply::Slices(views) => views.iter().fold(Features::NONE, |all, view| all.with(view.needed_features())),
            _ => Features::NONE,
        };
        // A client that gets no flags would read an imported file as zeros.
        let opens_import =
            matches!((query, &reply), (Query::Open { .. }, QueryReply::Attr(attr)) if attr.flags.has_any(InodeFlags::IMPORTED));
        if !self.features.contains(needed) || self.version < reply.since() || (opens_import && self.version < FLAGS_SINCE) {
            return Err(ErrorKind::Unsupported);
        }
        match &mut reply {
            QueryReply::Attr(attr) => self.downgrade_attr(attr),
            QueryReply::Entries { entries, .. } => entries.iter_mut().for_each(|entry| self.downgrade_attr(&mut entry.attr)),
            _ => {}
        }
        Ok(reply)
    }

    fn downgrade_attr(self, attr: &mut Attr) {
        if self.version < FLAGS_SINCE {
            attr.mode = attr.mode_without_acl();
            attr.flags = InodeFlags::NONE;
            attr.holes = 0;
            attr.btime = None;
        }
    }

    fn downgrade_error(self, kind: ErrorKind) -> ErrorKind {
        match kind {
            _ if kind.since() <= self.version => kind,
            ErrorKind::Protected => ErrorKind::NotPermitted,
            ErrorKind::QuotaExceeded => ErrorKind::NoSpace,
            _ => ErrorKind::Io,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::*;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    /// `Attr` and `ExtentView` as the programs of version 1 declare them.
    type FirstAttr = (Ino, NodeKind, u16, u32, u32, u32, u64, u32, Timestamp, Timestamp, Timestamp, LogIndex);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct FirstExtent {
        order: ExtentOrder,
        ranges: Vec<ChunkRange>,
        slice: Slice,
        origin: Option<BucketId>,
    }

    fn recode<T: DeserializeOwned>(value: &impl Serialize) -> Option<T> {
        postcard::from_bytes(&postcard::to_stdvec(value).unwrap()).ok()
    }

    fn flagged() -> Attr {
        Attr { flags: InodeFlags::PARTIAL_SLICES, size: 7, ..Attr::zero(Ino(5), NodeKind::File) }
    }

    fn extent(offset: u32, length: u32, stored_lengths: &[u32]) -> ExtentView {
        let slice = Slice { id: SliceId(3), size: 10, checksums: vec![9] };
        let origin = Some(BucketId { region: RegionId(1), incarnation: Incarnation(2) });
        let plain = ExtentView::new(ExtentOrder::INLINE, vec![ChunkRange { position: 4, length }], slice, origin);
        ExtentView { offset, stored_lengths: stored_lengths.to_vec(), ..plain }
    }

    #[test]
    fn an_old_client_gets_attributes_that_it_can_decode_and_cannot_open_what_it_would_misread() {
        let (old, ino) = (Capabilities::OLDEST, Ino(5));
        assert_eq!((recode::<Attr>(&flagged()), recode::<FirstAttr>(&flagged())), (Some(flagged()), None));
        let plain = Attr { flags: InodeFlags::NONE, ..flagged() };
        assert_eq!(recode::<FirstAttr>(&plain).map(|first| first.6), Some(7));
        assert_eq!(old.downgrade_outcome(Ok(Reply::Removed(flagged()))), Ok(Reply::Removed(plain.clone())));
        let listed = |attr| Ok(QueryReply::Entries { entries: vec![DirEntry { name: vec![b'f'], attr }], more: false });
        assert_eq!(
            old.downgrade_answer(&Query::ReadDir { ino, after: None, limit: 1 }, listed(flagged())),
            listed(plain.clone())
        );
        let found = Ok(QueryReply::Attr(flagged()));
        assert_eq!(old.downgrade_answer(&Query::GetAttr { ino }, found.clone()), Ok(QueryReply::Attr(plain)));
        assert_eq!(old.downgrade_answer(&Query::Open { ino }, found.clone()), Err(ErrorKind::Unsupported));
        assert_eq!(Capabilities::CURRENT.downgrade_answer(&Query::Open { ino }, found.clone()), found);
    }

    #[test]
    fn law_26_holes_have_golden_bytes_and_an_old_client_sees_a_dense_file() {
        let dense = Attr { size: 7, ..Attr::zero(Ino(5), NodeKind::File) };
        let sparse = Attr { holes: 3, ..dense.clone() };
        assert_eq!(postcard::to_stdvec(&sparse).unwrap(), [5, 7, 0, 1, 1, 3, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(recode::<Attr>(&sparse), Some(sparse.clone()));
        assert_eq!(Capabilities::OLDEST.downgrade_outcome(Ok(Reply::Attr(sparse))), Ok(Reply::Attr(dense)));
    }

    #[test]
    fn law_26_an_old_client_gets_no_birth_time_and_no_mode_that_allows_more_than_the_acl() {
        let btime = Some(Timestamp { secs: 1, nanos: 3 });
        let attr = Attr { mode: 0o2664, flags: InodeFlags::ACCESS_ACL, btime, ..Attr::zero(Ino(5), NodeKind::File) };
        assert_eq!(postcard::to_stdvec(&attr).unwrap()[..9], [5, 7, 0, 2, 0, 8, 2, 2, 3]);
        assert_eq!(recode::<Attr>(&attr).as_ref(), Some(&attr));
        assert_eq!(Capabilities::OLDEST.downgrade_outcome(Err(ErrorKind::Protected)), Err(ErrorKind::NotPermitted));
        let old = Capabilities::OLDEST.downgrade_outcome(Ok(Reply::Attr(attr)));
        assert_eq!(old, Ok(Reply::Attr(Attr { mode: 0o2600, ..Attr::zero(Ino(5), NodeKind::File) })));
    }

    #[test]
    fn an_extent_reaches_only_the_clients_that_can_read_it() {
        let gets = |client: Capabilities, view: &ExtentView| {
            client.downgrade_answer(&Query::Slices { ino: Ino(5), chunk: 0 }, Ok(QueryReply::Slices(vec![view.clone()]))).is_ok()
        };
        for (view, old, current) in [
            (extent(0, 10, &[]), true, true),
            (extent(0, 9, &[]), false, true),
            (extent(1, 9, &[]), false, true),
            (extent(0, 10, &[6]), false, true),
        ] {
            assert_eq!((gets(Capabilities::OLDEST, &view), gets(Capabilities::CURRENT, &view)), (old, current), "{view:?}");
            let json = serde_json::to_value(&view).unwrap();
            let is_plain = view.offset == 0 && view.stored_lengths.is_empty();
            assert_eq!(recode::<FirstExtent>(&view).is_some(), is_plain, "{view:?}");
            assert_eq!(serde_json::from_value::<FirstExtent>(json.clone()).is_ok(), is_plain, "{json}");
            assert_eq!((recode(&view), serde_json::from_value(json).ok()), (Some(view.clone()), Some(view)));
        }
    }

    #[test]
    fn law_26_optional_fields_have_golden_bytes() {
        assert_eq!(postcard::to_stdvec(&flagged()).unwrap(), [5, 7, 0, 1, 0, 1, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0, 0, 0]);
        let bytes = [0, 0, 1, 4, 9, 3, 10, 1, 9, 2, 1, 1, 2, 2, 0, 1, 1, 1, 6];
        assert_eq!(postcard::to_stdvec(&extent(1, 9, &[6])).unwrap(), bytes);
        farshore_mutate::each(&bytes, |bytes| postcard::from_bytes::<ExtentView>(bytes).is_ok());
    }
}
