//! Temporary folders in which the program runs.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::cluster;

/// A small swarm: faults for 35 seconds, two tables.
const SMALL: &str = "heal = '50s'\n[cluster]\ntables = 2\npartitions = 2\ndrivers = 2\n\
                     [swarm]\nfrom = '10s'\nuntil = '45s'\nwithout = ['crash-store', 'restore-store']\n";

/// A folder with the scenario `small.toml`.
pub fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("small.toml"), SMALL).unwrap();
    folder
}

/// A data directory with a cluster after two minutes.
pub fn stored_cluster() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let (_, store) = cluster::run(120, &mut ());
    cluster::save(directory.path(), &store);
    directory
}

pub fn file_names(folder: &Path) -> Vec<String> {
    let files = fs::read_dir(folder).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.collect()
}
