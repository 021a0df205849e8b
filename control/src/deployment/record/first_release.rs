//! The record of release 7dc3be6. It has fewer fields than today's, and its directory must be converted before anything runs on it.

use super::Record;
use crate::deployment::dir::Directory;
use crate::error::Error;
use farshore_types::topology::Topology;

impl Record {
    /// Every later release records the numbers of the clusters, and every topology has a cluster.
    pub fn is_of_first_release(&self) -> bool {
        self.clusters.is_empty()
    }

    pub fn needs_conversion(&self, dir: &Directory) -> bool {
        self.is_of_first_release() || dir.converting().exists()
    }

    /// Fails if the directory must be converted first.
    pub(super) fn check_converted(&self, dir: &Directory) -> Result<(), Error> {
        if !self.needs_conversion(dir) {
            return Ok(());
        }
        let root = dir.root().display();
        Err(match self.is_of_first_release() {
            true => Error::refused(
                format!("{root} has the format of release 7dc3be6"),
                "stop it with `farshore down`, and convert it with `farshore upgrade`, which keeps the original files",
            ),
            false => Error::refused(format!("the conversion of {root} was interrupted"), "`farshore upgrade` finishes it"),
        })
    }

    /// Adds what later releases record. The release numbered clusters in the order of the file, and a finished `up` had marked every bucket.
    pub fn convert(&mut self, topology: &Topology) {
        self.clusters = topology.clusters().filter_map(|region| Some((region.name.clone(), region.cluster?.0))).collect();
        if self.was_founded() {
            topology.regions().iter().for_each(|region| self.set_marked(region));
        }
        self.declare(topology);
    }
}
