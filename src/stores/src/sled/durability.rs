//! Three small files that the store keeps beside sled's own, so that the next start can detect and
//! repair a loss. The [`StoreMarker`] says whether a write has failed. The [`RedoFile`] has the
//! rows that complete such a write. The [`DurableRevision`] reveals if sled has lost acknowledged
//! revisions. `Database::recover` reads all three.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use leasehold_metastorage::store::{Reason, ReasonKind, Revision, StoreError};

use crate::files;
use crate::links::{check_regular, open_regular};
use crate::sled::error::file_error;
use crate::sled::overlay::Overlay;
use crate::sled::rows;

/// An empty file that exists once a store is completely created. Under its other name,
/// `leasehold.store.suspect`, it means that sled may contain a part of a failed write or of an
/// unfinished restore.
#[derive(Debug)]
pub(crate) struct StoreMarker {
    path: PathBuf,
    suspect_path: PathBuf,
}

impl StoreMarker {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            path: directory.join("leasehold.store"),
            suspect_path: directory.join("leasehold.store.suspect"),
        }
    }

    pub(crate) fn exists(&self) -> bool {
        self.path.exists() || self.is_suspect()
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect_path.exists()
    }

    pub(crate) fn create(&self) -> Result<(), StoreError> {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false);
        let created = open_regular(&self.path, options).and_then(|file| file.sync_all());
        created.map_err(|error| file_error("create", &self.path, error))
    }

    /// Records whether sled may contain a partial write. This renames the marker file, which works
    /// even on a full disk.
    pub(crate) fn set_suspect(&self, is_suspect: bool) -> Result<(), StoreError> {
        let (from, to) = if is_suspect {
            (&self.path, &self.suspect_path)
        } else {
            (&self.suspect_path, &self.path)
        };
        fs::rename(from, to).map_err(|error| file_error("rename", from, error))
    }
}

/// Makes the creation and renaming of files in a directory durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), StoreError> {
    files::sync_directory(path).map_err(|error| file_error("sync", path, error))
}

/// Gives a file that was created in a store the owner and the mode of `db`, so that the store's
/// user can still open it after a command of root. An error is ignored: only root may give a file
/// away, and other users may share a store through its group.
pub(crate) fn share_access_of_db(path: &Path) {
    let db = path.with_file_name("db");
    if fs::metadata(&db).is_ok_and(|file| check_regular(&db, &file).is_ok()) {
        let _ = files::copy_access(&db, path);
    }
}

/// Name of the redo file. The name also goes into the file's checksum, as the key of a row goes
/// into the checksum of that row.
const REDO_FILE: &str = "leasehold.redo";

/// A file with a copy of the overlay, which exists while the overlay is written to sled.
///
/// If that write fails, sled may keep a part of it. The next start can't undo that part, because it
/// also removes rows, so it completes the write from this file. After a mere crash, sled has all of
/// the write or none, so the file is synced only after a failure.
#[derive(Debug)]
pub(crate) struct RedoFile(PathBuf);

impl RedoFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(directory.join(REDO_FILE))
    }

    pub(crate) fn write(&self, overlay: &Overlay) -> io::Result<()> {
        let record = rows::append_checksum(REDO_FILE.as_bytes(), overlay.encode());
        // Remove and create the file instead of overwriting it, because the owner of the directory
        // may have put a link here since the store was opened.
        self.remove()?;
        let mut file = files::create_with_mode_of(&self.0.with_file_name("db"), &self.0)?;
        file.write_all(&record)
            .inspect_err(|_| drop(self.remove()))?;
        share_access_of_db(&self.0);
        Ok(())
    }

    /// Makes the content of the file durable. Fails if there is no such file.
    pub(crate) fn sync(&self) -> io::Result<()> {
        // Windows syncs only a file that is open for writing.
        open_regular(&self.0, File::options().write(true))?.sync_all()
    }

    /// Returns `None` if there is no such file.
    pub(crate) fn read(&self) -> Result<Option<Overlay>, StoreError> {
        let mut record = Vec::new();
        let file = open_regular(&self.0, File::options().read(true));
        match file.and_then(|mut file| file.read_to_end(&mut record)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(|error| file_error("read", &self.0, error))?,
        };
        let content = rows::verify_checksum(REDO_FILE.as_bytes(), &record).ok();
        content.and_then(Overlay::decode).map(Some).ok_or_else(|| {
            StoreError::Damaged(Reason::new(ReasonKind::InvalidData, format!(
                "{} is invalid, so a failed write can't be completed: replace the directory with a copy",
                self.0.display()
            )))
        })
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        files::remove_if_exists(&self.0)
    }
}

/// Name of the file with the last acknowledged revision. The name also goes into the file's
/// checksum, as the key of a row goes into the checksum of that row.
pub(crate) const REVISION_FILE: &str = "leasehold.revision";
const REVISION_BYTES: u64 = 12;

/// The last acknowledged revision, in a file. sled treats a damaged byte as the end of its log, and
/// silently opens an earlier state. Comparing that state with this file reveals the loss.
///
/// The file is written after the transaction is synced and is not synced itself. So after a crash
/// of the machine it may contain an earlier revision, but never a later one.
#[derive(Debug)]
pub(crate) struct DurableRevision {
    path: PathBuf,
    file: File,
}

impl DurableRevision {
    /// Opens the file in a store's directory, or creates it with revision 0.
    pub(crate) fn open(directory: &Path) -> Result<Self, StoreError> {
        let path = directory.join(REVISION_FILE);
        let open = || {
            let mut options = OpenOptions::new();
            let options = options.read(true).write(true).create(true).truncate(false);
            let file = open_regular(&path, options)?;
            if file.metadata()?.len() == 0 {
                write_revision(&file, 0)?;
                // This allocates the file's space. Later writes only overwrite it, so they work on
                // a full disk.
                file.sync_all()?;
            }
            Ok(file)
        };
        let file = open().map_err(|error| file_error("open", &path, error))?;
        Ok(Self { path, file })
    }

    /// Checks the revision that sled recovered, and updates the file if it is behind.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if revisions are missing.
    pub(crate) fn check(&self, recovered: Revision) -> Result<(), StoreError> {
        let path = self.path.display();
        let record = read_record(&self.file);
        let record = record.map_err(|error| file_error("read", &self.path, error))?;
        let Ok(acknowledged) = rows::decode_number(REVISION_FILE.as_bytes(), &record) else {
            return Err(StoreError::Damaged(Reason::new(
                ReasonKind::InvalidData,
                format!(
                    "{path} is invalid, so lost revisions can't be detected: delete it to continue \
                 without this check"
                ),
            )));
        };
        if acknowledged > recovered {
            return Err(StoreError::Damaged(Reason::new(
                ReasonKind::LostRevisions,
                format!(
                    "revisions {} to {acknowledged} are lost: replace the directory with a copy, or \
                 delete {path} to continue without them",
                    recovered + 1
                ),
            )));
        }
        if acknowledged < recovered {
            self.advance(recovered);
        }
        Ok(())
    }

    /// Records a durable revision. An error is ignored: the file then stays behind and detects
    /// fewer losses.
    pub(crate) fn advance(&self, revision: Revision) {
        let _ = write_revision(&self.file, revision);
    }
}

fn read_record(mut file: &File) -> io::Result<Vec<u8>> {
    let mut record = Vec::new();
    file.rewind()?;
    file.take(REVISION_BYTES + 1).read_to_end(&mut record)?;
    Ok(record)
}

fn write_revision(mut file: &File, revision: Revision) -> io::Result<()> {
    file.rewind()?;
    file.write_all(&rows::encode_number(REVISION_FILE.as_bytes(), revision))
}
