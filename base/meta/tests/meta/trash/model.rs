//! The reference model of a volume with a trash is a volume without one, whose orphans are never purged: programs must see no difference
//! between the two, and the trash must have exactly those orphans.

use super::{expire_at, find, listed, names, waiting, with_trash};
use crate::support::*;
use farshore_meta::kv::Memory;
use farshore_types::trash::HOUR_US;
use farshore_types::*;
use proptest::prelude::*;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// A verb, two inodes by the order of their creation, and two names.
type Step = (u8, usize, usize, usize, usize);

/// Applies a step. `inos` are the root and the inodes made so far, whose numbers differ between the two volumes.
fn play(h: &mut History<Memory>, inos: &mut Vec<Ino>, (verb, one, other, name, new_name): Step) -> Result<(), ErrorKind> {
    let (one, other, name, new_name) = (inos[one % inos.len()], inos[other % inos.len()], NAMES[name], NAMES[new_name]);
    let reply = h.op(match verb {
        0 => make(one, name, NewNode::File),
        1 | 2 => make(one, name, NewNode::Directory),
        3 => unlink(one, name),
        4 => rmdir(one, name),
        5 => link(other, one, name),
        6 => rename(one, name, other, new_name, RenameMode::Exchange),
        _ => rename(one, name, other, new_name, RenameMode::Replace),
    })?;
    if let (0..=2, Reply::Attr(attr)) = (verb, reply) {
        inos.push(attr.ino);
    }
    Ok(())
}

fn positions(inos: &[Ino], of: impl IntoIterator<Item = Ino>) -> Vec<usize> {
    let mut found: Vec<usize> = of.into_iter().map(|ino| inos.iter().position(|known| *known == ino).unwrap()).collect();
    found.sort_unstable();
    found
}

/// Counts the inodes of a tree of the trash, and checks the link counts of its directories.
fn count(h: &History<Memory>, ino: Ino) -> usize {
    if !h.attr(ino).flags.has_any(InodeFlags::TRASH_DIRECTORY) {
        return 1;
    }
    let below = names(h, ino);
    assert_eq!(h.attr(ino).nlink as usize, 2 + below.iter().filter(|entry| entry.attr.kind == NodeKind::Directory).count());
    below.iter().map(|entry| count(h, entry.attr.ino)).sum()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_trash_has_what_a_volume_without_one_would_free(
        steps in prop::collection::vec((0..8_u8, 0..4_usize, 0..8_usize, 0..3_usize, 0..3_usize), 1..120),
    ) {
        let (mut h, mut model) = (with_trash(), History::newest());
        let (mut inos, mut model_inos) = (vec![Ino::ROOT], vec![Ino::ROOT]);
        for step in steps {
            assert_eq!(play(&mut h, &mut inos, step), play(&mut model, &mut model_inos, step), "{step:?}");
            assert!(inos.iter().map(|ino| h.attr(*ino).nlink).eq(model_inos.iter().map(|ino| model.attr(*ino).nlink)));
            let kept = positions(&inos, listed(&h).into_iter().map(|entry| entry.ino));
            assert_eq!(kept, positions(&model_inos, waiting(&model)));
            assert_eq!(find(&h, "/.trash").map_or(0, |top| count(&h, top)), kept.len());
        }
        let now = h.header().time.0 + 26 * HOUR_US;
        expire_at(&mut h, now);
        let freed = positions(&inos, waiting(&h).into_iter().filter(|ino| inos.contains(ino)));
        assert_eq!(freed, positions(&model_inos, waiting(&model)));
        assert!(h.rows(farshore_meta::kv::Space::Shared).iter().all(|(key, _)| key[0] != b'w' && (key[0] != b'X' || key.len() == 1)));
    }
}
