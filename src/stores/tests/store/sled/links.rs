//! Links to and in a store's directory.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use leasehold_metastorage::store::Metastorage;
use leasehold_stores::sled::SledStore;
use tempfile::TempDir;

use super::{open, open_deferred, options, put};

const OTHER_USER: u32 = 65_534;

/// Each kind of file that is opened in a store, except `db`.
const FILES: [&str; 8] = [
    "conf",
    "snap.0000000000000001",
    "blobs/1",
    "leasehold.log",
    "leasehold.redo",
    "leasehold.revision",
    "leasehold.store",
    "leasehold.store.suspect",
];

/// A store with one revision, and a file outside it.
struct Fixture {
    folder: TempDir,
    store: PathBuf,
    outside: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [store, outside] = ["store", "outside"].map(|name| folder.path().join(name));
        put(&open(&store), "key", vec![1]);
        fs::write(&outside, "precious").unwrap();
        Self {
            folder,
            store,
            outside,
        }
    }

    /// Moves a file out of the store if it exists, and returns its old path.
    fn vacate(&self, name: &str) -> PathBuf {
        let path = self.store.join(name);
        let _ = fs::rename(&path, self.folder.path().join("moved"));
        path
    }

    fn assert_refused(&self, store: &Path) {
        for result in [
            SledStore::open_to_read(store, options(), |_| ()),
            SledStore::open(store, options()),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains("it is a link"), "{error}");
        }
        assert_eq!(fs::read(&self.outside).unwrap(), b"precious");
    }
}

fn give_away(path: &Path) {
    lchown(path, Some(OTHER_USER), None).unwrap();
}

fn assert_opens(store: &Path) {
    let copy = SledStore::open_to_read(store, options(), |_| ()).unwrap();
    assert_eq!(copy.revision(), Ok(1));
    assert_eq!(open(store).revision(), Ok(1));
}

#[test]
fn symbolic_link_in_a_store_is_refused() {
    for name in FILES.into_iter().chain(["blobs"]) {
        let fixture = Fixture::new();
        symlink(&fixture.outside, fixture.vacate(name)).unwrap();
        fixture.assert_refused(&fixture.store);
    }
}

#[test]
fn link_that_appears_in_an_open_store_is_not_followed() {
    let fixture = Fixture::new();
    let store = open_deferred(&fixture.store);
    symlink(&fixture.outside, fixture.vacate("leasehold.redo")).unwrap();
    put(&store, "key", vec![2]);
    store.sync().unwrap();
    assert_eq!(fs::read(&fixture.outside).unwrap(), b"precious");
}

#[test]
fn own_links_to_the_directory_and_to_db_are_followed() {
    let fixture = Fixture::new();
    symlink("../moved", fixture.vacate("db")).unwrap();
    let link = fixture.folder.path().join("link");
    symlink("store", &link).unwrap();
    assert_opens(&link);
}

#[test]
#[ignore = "needs root"]
fn link_to_the_file_of_another_user_is_refused() {
    for name in FILES.into_iter().chain(["db"]) {
        let fixture = Fixture::new();
        give_away(&fixture.store);
        give_away(&fixture.store.join("blobs"));
        fs::hard_link(&fixture.outside, fixture.vacate(name)).unwrap();
        fixture.assert_refused(&fixture.store);
        symlink(&fixture.outside, fixture.vacate(name)).unwrap();
        fixture.assert_refused(&fixture.store);
        assert_eq!(fixture.outside.metadata().unwrap().uid(), 0);
    }
}

#[test]
#[ignore = "needs root"]
fn link_of_another_user_must_lead_to_a_store_of_that_user() {
    let fixture = Fixture::new();
    let [theirs, ours] = ["theirs", "ours"].map(|name| fixture.folder.path().join(name));
    symlink("store", &theirs).unwrap();
    symlink("theirs/", &ours).unwrap();
    give_away(&theirs);
    fixture.assert_refused(&theirs);
    fixture.assert_refused(&ours);
    give_away(&fixture.store);
    assert_opens(&ours);
}

#[test]
fn temporary_copy_is_private_and_has_only_the_files_of_the_store() {
    let fixture = Fixture::new();
    symlink(&fixture.outside, fixture.store.join("note")).unwrap();
    let assert_private = |path: &Path| assert_eq!(path.metadata().unwrap().mode() & 0o077, 0);
    let copy = SledStore::open_to_read(&fixture.store, options(), assert_private).unwrap();
    assert!(!copy.path().join("note").exists());
    let temporary = SledStore::create_temporary().unwrap();
    assert_private(temporary.path().parent().unwrap());
}
