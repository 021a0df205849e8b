//! Moves a volume's metadata in and out: [`load`], [`dump`] and [`adopt`] (decision 0134).
//!
//! ```text
//! dump of JuiceFS or Farshore --read--> rows --sort by inode--> nodes --> plan on disk --check the blocks--> steps of a load
//! leader's export ------------read----> rows --sort by inode--> nodes --sort by directory--> JSON for JuiceFS
//! ```
//!
//! All that grows with the number of files is sorted on disk. Memory holds the directories' numbers, and the extents of one file. A load
//! changes nothing before it has read the whole dump and found every block.

mod adopt;
mod blocks;
mod dump;
mod error;
mod input;
mod juicefs;
mod load;
mod node;
mod origin;
mod plan;
mod primary;
mod renumber;
mod send;
mod sort;
mod spool;
mod target;
#[cfg(test)]
mod tests;
mod tree;

pub use adopt::{Adopted, adopt};
pub use dump::{DumpFormat, DumpOptions, Dumped, dump};
pub use load::{LoadOptions, Loaded, discard_load, load};
pub use origin::Origin;
