//! The directory that a mount shows as its root.
//!
//! The kernel calls the root of every mount node 1, and knows all other inodes by the volume's numbers. So only requests and
//! notifications are translated. Attributes keep the volume's number, which programs see as `st_ino`.

use farshore_types::Ino;
use fuser::INodeNo;

#[derive(Clone, Copy, Debug)]
pub(super) struct Root(pub Ino);

impl Root {
    /// The inode that a request names.
    pub fn ino(self, node: INodeNo) -> Ino {
        if node.0 == Ino::ROOT.0 { self.0 } else { Ino(node.0) }
    }

    /// The node that a notification about an inode names. The volume's root becomes the number of the mount's root, which the kernel
    /// does not know and so ignores.
    pub fn node(self, ino: Ino) -> INodeNo {
        INodeNo(match ino {
            ino if ino == self.0 => Ino::ROOT.0,
            Ino::ROOT => self.0.0,
            ino => ino.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_root_has_another_number_in_the_kernel() {
        let (whole, part) = (Root(Ino::ROOT), Root(Ino(7)));
        assert_eq!([1, 9].map(|node| part.ino(INodeNo(node)).0), [7, 9]);
        assert_eq!([1, 7, 9].map(|ino| part.node(Ino(ino)).0), [7, 1, 9]);
        assert_eq!([1, 7].map(|ino| whole.node(whole.ino(INodeNo(ino))).0), [1, 7]);
    }
}
