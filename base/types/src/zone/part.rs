//! A directory that lies in another zone than its parent is the *top* of a *part*. A *junction* with the same inode number has its name.
//!
//! A client makes or removes such a directory in three steps of one session: it takes a *hold* on the top, changes the junction, and
//! releases the hold. The second step decides. So every junction has its top at every cut, and a top without one is empty and unseen.

use super::{Branch, Carry, CloneStep, ZoneId};
use crate::{AnyOp, CloneAction, ExtendedOp, Grant, Ino, NewNode, Op};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartOp {
    /// In the top's zone: makes a directory for a junction in the zone `above`, and holds it. Answers with its attributes.
    MakeTop {
        above: ZoneId,
        inherited: Inherited,
        mode: u16,
        uid: u32,
        gid: u32,
    },
    /// In the parent's zone: gives a held top of `zone` its name. `uid` is the top's owner, for the audit log.
    Attach {
        parent: Ino,
        name: Vec<u8>,
        top: Ino,
        zone: ZoneId,
        uid: u32,
    },
    /// In the top's zone: checks that the top may be removed, and holds it. Until the release, adding a name fails with `Leased`.
    /// The trash remembers `parent` and `name`, which are the junction's.
    Seal {
        top: Ino,
        parent: Ino,
        name: Vec<u8>,
    },
    /// In the parent's zone: an `Rmdir` or a `Rename` that may remove the junction of this sealed top. Without that, such an operation
    /// fails with `Changed`.
    Detach {
        top: Ino,
        op: Op,
    },
    /// In the top's zone: ends the session's hold, and removes a top that has no junction.
    Release {
        top: Ino,
        has_junction: bool,
    },
    /// Sets or clears [`crate::InodeFlags::SPREADS`], and answers with the directory.
    Spread {
        directory: Ino,
        on: bool,
    },
    /// In the top's zone: takes a directory out of the trash as a sealed top, for a junction in the zone `above`. Without one it goes back.
    Revive {
        top: Ino,
        above: ZoneId,
    },
    /// Says whether the balancer leaves a directory's tree alone.
    Pin {
        directory: Ino,
        on: bool,
    },
    Clone(CloneStep),
    /// In zone 0: waits until a transfer is prepared for this rename of a file, and commits it. Fails with [`super::NEEDS_MEETING`] if another
    /// attempt may succeed, and with `Unsupported` if the file cannot be carried.
    Carry(Op),
}

impl PartOp {
    /// As [`Op::translated`].
    pub fn translated(self, grant: &Grant) -> PartOp {
        match self {
            PartOp::Seal { top, parent, name } => PartOp::Seal { top, parent: grant.translate(parent), name },
            PartOp::Detach { top, op } => PartOp::Detach { top, op: op.translated(grant) },
            PartOp::Carry(op) => PartOp::Carry(op.translated(grant)),
            PartOp::Clone(mut step) => {
                let (CloneStep::Trunk { parent: ino, .. }
                | CloneStep::Branch { source: ino, .. }
                | CloneStep::Attach { source: ino, .. }) = &mut step;
                *ino = grant.translate(*ino);
                PartOp::Clone(step)
            }
            // A token with a root of its own may take no other step that names it.
            other => other,
        }
    }

    /// The operation that programs see in this step, if it is the one that decides.
    pub fn effective(&self) -> Option<Cow<'_, Op>> {
        match self {
            &PartOp::Attach { parent, ref name, uid, .. } => {
                Some(Cow::Owned(Op::Make { parent, name: name.clone(), node: NewNode::Directory, mode: 0, uid, gid: 0 }))
            }
            PartOp::Detach { op, .. } | PartOp::Carry(op) => Some(Cow::Borrowed(op)),
            // This zone does not know the destination.
            &PartOp::Clone(CloneStep::Branch { source, ref cloner, .. }) => {
                Some(Cow::Owned(Op::CloneTree(CloneAction::Begin { source, parent: source, cloner: cloner.clone() })))
            }
            PartOp::MakeTop { .. }
            | PartOp::Seal { .. }
            | PartOp::Release { .. }
            | PartOp::Spread { .. }
            | PartOp::Revive { .. }
            | PartOp::Pin { .. }
            | PartOp::Clone(CloneStep::Trunk { .. } | CloneStep::Attach { .. }) => None,
        }
    }
}

impl AnyOp {
    #[doc(hidden)]
    pub fn is_carry(&self) -> bool {
        matches!(self, AnyOp::Extended(ExtendedOp::Part(PartOp::Carry(_))))
    }

    /// The directory whose rule of placement this changes, and the new rule in the words of the audit log.
    #[doc(hidden)]
    pub fn rule(&self) -> Option<(Ino, &'static str)> {
        let AnyOp::Extended(ExtendedOp::Part(step)) = self else { return None };
        match *step {
            PartOp::Spread { directory, on } => Some((directory, if on { "spread" } else { "no spread" })),
            PartOp::Pin { directory, on } => Some((directory, if on { "pin" } else { "no pin" })),
            _ => None,
        }
    }
}

/// What must be true of a top in another zone before a step is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Premise {
    /// It has these anchors.
    Anchored(Vec<Ino>),
    /// The session has sealed it for a junction in this directory.
    Sealed {
        parent: Ino,
    },
    Junction {
        above: ZoneId,
        exists: bool,
    },
    /// It is this branch of the session, and has these anchors.
    Branch(Branch, Vec<Ino>),
    /// Both zones of this rename have prepared their halves, or one has refused.
    Carried(Carry),
}

/// What a new directory takes from its parent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inherited {
    /// The parent's group, if the parent has the set-group-ID bit.
    pub gid: Option<u32>,
    pub default_acl: Option<Vec<u8>>,
}

/// What a zone answers for the parent of a top, which only the zone `above` knows. It is the number of no inode.
pub fn parent_in(above: ZoneId) -> Ino {
    Ino(above.counters().start)
}

/// The zone of a new subdirectory of a directory that spreads them over `count` zones. Apply depends on it, so it never changes.
pub fn spread(name: &[u8], count: u16) -> ZoneId {
    // Names that differ only in their last digit go to neighbouring zones. The prime keeps long names from overflowing.
    let hash = name.iter().fold(0u64, |hash, byte| (hash * 257 + u64::from(*byte)) % 2_147_483_647);
    ZoneId((hash % u64::from(count.max(1))) as u16)
}

/// The first name of the paths in a part, as its own zone knows them. No program sees it. `above` is the zone of its junction.
/// A zone names an inode that has left it in the same way, so the name always means the path that the inode has in `above`.
pub fn top_name(above: ZoneId, top: Ino) -> Vec<u8> {
    format!("@{above}-{}", top.0).into_bytes()
}

/// The inverse of [`top_name`].
pub fn parse_top_name(name: &[u8]) -> Option<(ZoneId, Ino)> {
    let (above, top) = str::from_utf8(name).ok()?.strip_prefix('@')?.split_once('-')?;
    Some((ZoneId(above.parse().ok()?), Ino(top.parse().ok()?))).filter(|(above, top)| top_name(*above, *top) == name)
}

/// The name under which the trash of zone 0 shows that of a further zone.
pub fn shown_name(zone: ZoneId) -> String {
    format!("zone-{zone}")
}

/// The first name of an absolute path, and all that follows it.
pub fn split_first(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let path = path.strip_prefix(b"/")?;
    Some(path.split_at(path.iter().position(|byte| *byte == b'/').unwrap_or(path.len())))
}

/// If a path of `zone` lies in a part: the zone of the junction, the top, and the path below it.
pub fn split_top(zone: ZoneId, path: &[u8]) -> Option<(ZoneId, Ino, &[u8])> {
    let (first, rest) = split_first(path)?;
    let (above, top) = parse_top_name(first)?;
    (above != zone).then_some((above, top, rest))
}

/// Turns a path within a zone into the volume's. The caller finds the path of each junction on the way up.
#[derive(Clone, Debug)]
pub struct Climb {
    zone: ZoneId,
    path: Vec<u8>,
    /// Names of different moments can form a loop.
    crossed: BTreeSet<(ZoneId, Ino)>,
}

impl Climb {
    pub fn new(zone: ZoneId, path: Vec<u8>) -> Climb {
        Climb { zone, path, crossed: BTreeSet::new() }
    }

    /// The junction whose path is needed next, after its zone.
    pub fn junction(&self) -> Option<(ZoneId, Ino)> {
        split_top(self.zone, &self.path).map(|(above, top, _)| (above, top)).filter(|next| !self.crossed.contains(next))
    }

    /// Takes the path that this junction has within its zone.
    pub fn cross(&mut self, junction: &[u8]) {
        if let Some((zone, top, rest)) = split_top(self.zone, &self.path) {
            (self.zone, self.path) = (zone, [junction, rest].concat());
            self.crossed.insert((zone, top));
        }
    }

    /// The path from a token's directory, in which no name is reserved; `None` if a junction was not crossed.
    pub fn finish_confined(self) -> Option<Vec<u8>> {
        split_top(self.zone, &self.path).is_none().then_some(self.path)
    }

    /// The volume's path. If a junction was not crossed, the error has the path that begins with its top's hidden name.
    pub fn finish(self) -> Result<Vec<u8>, Vec<u8>> {
        if split_top(self.zone, &self.path).is_some() {
            return Err(self.path);
        }
        let reserved =
            split_first(&self.path).filter(|(first, _)| !self.zone.is_first() && crate::trash::is_reserved_name(first));
        let shown = reserved.map(|(first, rest)| [&b"/"[..], first, b"/", shown_name(self.zone).as_bytes(), rest].concat());
        Ok(shown.unwrap_or(self.path))
    }
}
