//! The directory that a mount shows as its root, and the nodes by which the kernel knows inodes.
//!
//! The kernel calls the root of every mount node 1. Any other node is the inode's number, which programs see as `st_ino`, because fuser
//! sends one value for both. The root's attributes keep the number that it has in the volume.

use super::MountSettings;
use farshore_types::Ino;
use fuser::INodeNo;

#[derive(Clone, Copy, Debug)]
pub(super) struct Root {
    ino: Ino,
    shows_ids: bool,
}

impl Root {
    pub fn of(settings: &MountSettings) -> Root {
        Root { ino: settings.root, shows_ids: settings.shows_ids }
    }

    /// The inode that a request names.
    pub fn ino(self, node: INodeNo) -> Ino {
        if node.0 == Ino::ROOT.0 { self.ino } else { Ino::from_number(node.0) }
    }

    /// The number in an inode's attributes and in its entries.
    pub fn number(self, ino: Ino) -> INodeNo {
        INodeNo(if self.shows_ids { ino.0 } else { ino.number() })
    }

    /// The node that a notification about an inode names. The volume's root becomes the number of the mount's root, which the kernel
    /// does not know and so ignores.
    pub fn node(self, ino: Ino) -> INodeNo {
        self.number(match ino {
            ino if ino == self.ino => Ino::ROOT,
            Ino::ROOT => self.ino,
            ino => ino,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_root_has_another_number_in_the_kernel() {
        let [whole, part] = [Ino::ROOT, Ino(7)].map(|ino| Root { ino, shows_ids: false });
        assert_eq!([1, 9].map(|node| part.ino(INodeNo(node)).0), [7, 9]);
        assert_eq!([1, 7, 9].map(|ino| part.node(Ino(ino)).0), [7, 1, 9]);
        assert_eq!([1, 7].map(|ino| whole.node(whole.ino(INodeNo(ino))).0), [1, 7]);
    }

    #[test]
    fn a_mount_that_began_with_ids_keeps_them_as_its_nodes() {
        let large = Ino(1 << 60 | 5);
        for (shows_ids, node) in [(false, large.number()), (true, large.0)] {
            let root = Root { ino: Ino::ROOT, shows_ids };
            assert_eq!((root.node(large), root.ino(INodeNo(node))), (INodeNo(node), large));
        }
    }
}
