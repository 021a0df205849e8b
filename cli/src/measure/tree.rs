//! The load of mdtest: a tree of directories, in each of which every thread makes, stats and removes directories, then
//! creates, stats, reads and removes files.

use super::file_system::FileSystem;
use super::target::Workload;
use super::thread_pool::{ThreadContext, ThreadPool};
use crate::error::CliError;
use farshore_types::topology::units::parse_size;
use serde::Serialize;
use std::sync::Mutex;
use std::time::Duration;

/// Most directories in the tree, which are kept in memory, and most names in all. Both also catch typing errors.
const TREE_MAX: u64 = 1_000_000;
const NAMES_MAX: u64 = 1_000_000_000;

/// Most bytes that are written to a file. They are held in memory.
const WRITE_MAX: u64 = 1 << 30;

fn file_size(text: &str) -> Result<u64, &'static str> {
    parse_size(text).map(|size| size.0).filter(|size| *size <= WRITE_MAX).ok_or("write a size of at most 1GiB, such as 4KiB")
}

#[derive(Clone, Debug, clap::Args, Serialize)]
pub struct Shape {
    /// Subdirectories of each directory of the tree
    #[arg(long, default_value_t = 3)]
    pub dirs: u64,
    /// Levels of the tree below its root
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(..=64))]
    pub depth: u32,
    /// Directories, then files, that each thread makes in each directory of the tree
    #[arg(long, default_value_t = 10)]
    pub files: u64,
    /// How much is written to each file, such as 4KiB
    #[arg(long, value_name = "SIZE", default_value_t = 0, value_parser = file_size)]
    pub write: u64,
    /// Number of times to run the whole load
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub iterations: u32,
    /// Drop the kernel's caches, for the whole machine, before each phase that reads or removes; only root can
    #[arg(long)]
    pub drop_caches: bool,
}

impl Shape {
    /// Number of directories in the tree, including its root; `None` if they are more than `TREE_MAX`.
    pub fn tree(&self) -> Option<u64> {
        let (mut all, mut level) = (1_u64, 1_u64);
        for _ in 0..self.depth {
            level = level.checked_mul(self.dirs)?;
            all = all.checked_add(level)?;
            if all > TREE_MAX {
                return None;
            }
        }
        Some(all)
    }

    /// Refuses a load that is too large, before anything is created.
    pub fn check(&self, threads: u64) -> Result<(), CliError> {
        let names = self.tree().and_then(|tree| tree.checked_mul(self.files)?.checked_mul(threads));
        match names {
            Some(names) if names <= NAMES_MAX => Ok(()),
            _ => {
                let what = format!("--dirs {} --depth {} --files {} is too much", self.dirs, self.depth, self.files);
                let mend = format!("at most {TREE_MAX} directories in the tree, and {NAMES_MAX} names in it");
                Err(CliError::usage(what, mend))
            }
        }
    }
}

/// Operations in the order in which mdtest prints them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    DirectoryCreation,
    DirectoryStat,
    DirectoryRemoval,
    FileCreation,
    FileStat,
    FileRead,
    FileRemoval,
    TreeCreation,
    TreeRemoval,
}

impl Operation {
    pub const ALL: [Operation; 9] = [
        Operation::DirectoryCreation,
        Operation::DirectoryStat,
        Operation::DirectoryRemoval,
        Operation::FileCreation,
        Operation::FileStat,
        Operation::FileRead,
        Operation::FileRemoval,
        Operation::TreeCreation,
        Operation::TreeRemoval,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Operation::DirectoryCreation => "Directory creation",
            Operation::DirectoryStat => "Directory stat",
            Operation::DirectoryRemoval => "Directory removal",
            Operation::FileCreation => "File creation",
            Operation::FileStat => "File stat",
            Operation::FileRead => "File read",
            Operation::FileRemoval => "File removal",
            Operation::TreeCreation => "Tree creation",
            Operation::TreeRemoval => "Tree removal",
        }
    }
}

/// Operations per second, one for each iteration.
#[derive(Debug, Default)]
pub struct Rates {
    of: Vec<(Operation, f64)>,
}

impl Rates {
    pub fn of(&self, operation: Operation) -> Vec<f64> {
        self.of.iter().filter(|(other, _)| *other == operation).map(|(_, rate)| *rate).collect()
    }

    pub fn add(&mut self, operation: Operation, count: u64, took: Duration) {
        self.of.push((operation, count as f64 / took.as_secs_f64()));
    }
}

pub struct Tree(pub Shape);

/// A directory of the tree, with its parent and its name there.
struct Node<D> {
    dir: D,
    parent: D,
    name: String,
}

impl Workload for Tree {
    type Report = Rates;

    const DIRECTORY: &'static str = "farshore-mdtest";

    fn run<G: FileSystem>(&self, pool: &ThreadPool<G>, work: &G::Dir) -> Result<Rates, CliError> {
        let mut rates = Rates::default();
        for _ in 0..self.0.iterations {
            let tree = self.make_tree(pool, work, &mut rates)?;
            self.directories(pool, &tree, &mut rates)?;
            self.files(pool, &tree, &mut rates)?;
            self.remove_tree_dirs(pool, &tree, &mut rates)?;
        }
        Ok(rates)
    }
}

impl Tree {
    /// Creates the tree on one thread, as mdtest does. Parents come before their children in the result.
    fn make_tree<G: FileSystem>(
        &self,
        pool: &ThreadPool<G>,
        work: &G::Dir,
        rates: &mut Rates,
    ) -> Result<Vec<Node<G::Dir>>, CliError> {
        let count = self.0.tree().unwrap_or(TREE_MAX);
        let created = Mutex::new(Vec::new());
        let took = pool.alone(Operation::TreeCreation.name(), count, |context| {
            let mut nodes: Vec<Node<G::Dir>> = vec![];
            let make = |parent: &G::Dir, name: String, nodes: &mut Vec<Node<G::Dir>>| {
                let dir = context.fs.make_dir(parent, &name)?;
                nodes.push(Node { dir, parent: parent.clone(), name });
                context.step()
            };
            make(work, "mdtest_tree.0".to_owned(), &mut nodes)?;
            let mut level = 0..1;
            for _ in 0..self.0.depth {
                let next = nodes.len();
                for at in level {
                    for _ in 0..self.0.dirs {
                        let parent = nodes[at].dir.clone();
                        let name = format!("mdtest_tree.{}", nodes.len());
                        make(&parent, name, &mut nodes)?;
                    }
                }
                level = next..nodes.len();
            }
            *created.lock().expect("one thread plants") = nodes;
            Ok(())
        })?;
        rates.add(Operation::TreeCreation, count, took);
        Ok(created.into_inner().expect("one thread plants"))
    }

    fn remove_tree_dirs<G: FileSystem>(
        &self,
        pool: &ThreadPool<G>,
        tree: &[Node<G::Dir>],
        rates: &mut Rates,
    ) -> Result<(), CliError> {
        let count = tree.len() as u64;
        let took = pool.alone(Operation::TreeRemoval.name(), count, |context| {
            tree.iter().rev().try_for_each(|node| {
                context.fs.remove_dir(&node.parent, &node.name)?;
                context.step()
            })
        })?;
        rates.add(Operation::TreeRemoval, count, took);
        Ok(())
    }

    fn directories<G: FileSystem>(&self, pool: &ThreadPool<G>, tree: &[Node<G::Dir>], rates: &mut Rates) -> Result<(), CliError> {
        let mut phase = |operation, work: Each<'_, G>| self.phase(pool, tree, rates, "dir", operation, work);
        phase(Operation::DirectoryCreation, &|context, dir, name| context.fs.make_dir(dir, name).map(drop))?;
        phase(Operation::DirectoryStat, &|context, dir, name| context.fs.stat(dir, name))?;
        phase(Operation::DirectoryRemoval, &|context, dir, name| context.fs.remove_dir(dir, name))
    }

    fn files<G: FileSystem>(&self, pool: &ThreadPool<G>, tree: &[Node<G::Dir>], rates: &mut Rates) -> Result<(), CliError> {
        let data = content(self.0.write as usize);
        let io_size = data.len().max(4096);
        let count = u64::from(!data.is_empty());
        let mut phase = |operation, work: Each<'_, G>| self.phase(pool, tree, rates, "file", operation, work);
        phase(Operation::FileCreation, &|context, dir, name| context.fs.create(dir, name, &data, count, &|| Ok(())))?;
        phase(Operation::FileStat, &|context, dir, name| context.fs.stat(dir, name))?;
        phase(Operation::FileRead, &|context, dir, name| match context.fs.read(dir, name, io_size, &|| Ok(()))? {
            length if length == data.len() as u64 => Ok(()),
            length => Err(CliError::failed(format!("{name} has {length} bytes, {} were written", data.len()), "")),
        })?;
        phase(Operation::FileRemoval, &|context, dir, name| context.fs.remove_file(dir, name))
    }

    /// Each thread goes through the tree and does `work` on its own names in every directory.
    fn phase<G: FileSystem>(
        &self,
        pool: &ThreadPool<G>,
        tree: &[Node<G::Dir>],
        rates: &mut Rates,
        kind: &str,
        operation: Operation,
        work: Each<'_, G>,
    ) -> Result<(), CliError> {
        let count = tree.len() as u64 * self.0.files * pool.threads() as u64;
        let makes = matches!(operation, Operation::DirectoryCreation | Operation::FileCreation);
        if self.0.drop_caches && !makes && !pool.fs().drop_caches() {
            return Err(CliError::failed(
                "the kernel's caches cannot be dropped",
                "be root and name a directory, or leave --drop-caches out",
            ));
        }
        let took = pool.phase(operation.name(), count, |context| {
            tree.iter().try_for_each(|node| {
                (0..self.0.files).try_for_each(|item| {
                    work(context, &node.dir, &format!("{kind}.mdtest.{}.{item}", context.thread))?;
                    context.step()
                })
            })
        })?;
        rates.add(operation, count, took);
        Ok(())
    }
}

/// One operation on one name.
type Each<'a, G> = &'a (dyn Fn(&ThreadContext<'_, G>, &<G as FileSystem>::Dir, &str) -> Result<(), CliError> + Sync);

/// Incompressible bytes, the same in each run.
pub fn content(length: usize) -> Vec<u8> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut byte = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    };
    (0..length).map(|_| byte()).collect()
}
