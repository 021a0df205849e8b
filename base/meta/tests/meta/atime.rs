//! Access times.

use crate::support::*;
use farshore_types::*;

#[test]
fn an_access_changes_only_the_access_time_and_needs_version_2() {
    let mut h = History::newest();
    for node in [NewNode::File, NewNode::Directory] {
        let ino = h.make(Ino::ROOT, &format!("{node:?}"), node);
        let before = h.attr(ino);
        let Reply::Attr(after) = h.op(Op::SetAtime { ino }).unwrap() else { panic!("no attributes") };
        assert!(after.atime > before.atime && after == h.attr(ino));
        assert_eq!(Attr { atime: before.atime, ..after }, before);
    }
    assert_eq!(h.op(Op::SetAtime { ino: Ino(999) }), Err(ErrorKind::Stale));
    assert_eq!(History::in_memory().op(Op::SetAtime { ino: Ino::ROOT }), Err(ErrorKind::Unsupported));
}

#[test]
fn law_26_an_access_keeps_its_bytes() {
    assert_eq!(postcard::to_stdvec(&Op::SetAtime { ino: Ino(7) }).unwrap(), [28, 7]);
}
