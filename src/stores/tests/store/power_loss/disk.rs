//! A model of a file system on a disk with a write cache. It keeps only what Linux promises.
//!
//! * A change of a file is durable after `fsync` or `fdatasync` of that file. A write to a file
//!   with the attribute `S` is durable when it returns. `sync_file_range` makes nothing durable.
//! * Of the other changes, any can be lost, and a write can lose any of its blocks.
//! * A change of a name is durable after a sync of its directory. Names change in order, as in a
//!   file system with a journal, so a loss of power undoes only the latest changes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_format::model::random::SplitMix64;
use leasehold_metastorage::store::Revision;

use super::trace::{Call, Moment};
use super::workload::parse_acknowledgement;

const BLOCK_BYTES: usize = 4096;
const STDOUT: usize = 1;

/// An index into [`Disk::files`]. A file keeps it when it is renamed.
type Inode = usize;

/// A change, with the system call that has made it.
struct Logged<T> {
    change: T,
    start: Moment,
    end: Moment,
    durable_at: Option<Moment>,
}

impl<T> Logged<T> {
    fn new(change: T, call: &Call) -> Self {
        Self {
            change,
            start: call.start,
            end: call.end,
            durable_at: None,
        }
    }

    /// A sync covers only the changes that were complete at its start.
    fn record_sync(&mut self, sync: &Call) {
        if self.end < sync.start {
            self.durable_at.get_or_insert(sync.end);
        }
    }

    /// The power fails during the call at `moment`, so that call has not made anything durable.
    fn is_durable(&self, moment: Moment) -> bool {
        self.durable_at.is_some_and(|durable| durable < moment)
    }
}

enum FileChange {
    /// The whole content of the blocks that a write has changed.
    Write {
        offset: usize,
        blocks: Vec<u8>,
    },
    SetLength(usize),
}

enum NameChange {
    Create(PathBuf, Inode),
    Rename { from: PathBuf, to: PathBuf },
    Remove(PathBuf),
}

impl NameChange {
    fn directory(&self) -> Option<&Path> {
        match self {
            Self::Create(path, _) | Self::Rename { to: path, .. } | Self::Remove(path) => {
                path.parent()
            }
        }
    }

    fn apply(&self, names: &mut BTreeMap<PathBuf, Inode>) {
        match self {
            Self::Create(path, inode) => names.insert(path.clone(), *inode),
            Self::Rename { from, to } => {
                let inode = names.remove(from).unwrap();
                names.insert(to.clone(), inode)
            }
            Self::Remove(path) => names.remove(path),
        };
    }
}

#[derive(Default)]
struct File {
    /// The content that the process sees.
    cached: Vec<u8>,
    has_sync_attribute: bool,
    changes: Vec<Logged<FileChange>>,
}

impl File {
    fn write(&mut self, offset: usize, call: &Call) {
        let data = call.strings().next().unwrap();
        overwrite(&mut self.cached, offset, &data[..call.result]);
        let end = (offset + call.result).next_multiple_of(BLOCK_BYTES);
        let offset = offset - offset % BLOCK_BYTES;
        let blocks = self.cached[offset..end.min(self.cached.len())].to_vec();
        let mut write = Logged::new(FileChange::Write { offset, blocks }, call);
        if self.has_sync_attribute {
            write.durable_at = Some(call.end);
        }
        self.changes.push(write);
    }

    fn set_length(&mut self, length: usize, call: &Call) {
        self.cached.resize(length, 0);
        let change = FileChange::SetLength(length);
        self.changes.push(Logged::new(change, call));
    }

    fn content_after_loss(&self, moment: Moment, random: &mut SplitMix64) -> Vec<u8> {
        let mut content = Vec::new();
        for logged in self.changes.iter().filter(|logged| logged.start <= moment) {
            let is_durable = logged.is_durable(moment);
            // A change is lost, torn or kept, each with the same probability.
            let kept_halves = if is_durable { 2 } else { random.below(3) };
            let mut is_kept = || is_durable || random.below(2) < kept_halves;
            match &logged.change {
                FileChange::Write { offset, blocks } => {
                    for (index, block) in blocks.chunks(BLOCK_BYTES).enumerate() {
                        if is_kept() {
                            overwrite(&mut content, offset + index * BLOCK_BYTES, block);
                        }
                    }
                }
                FileChange::SetLength(length) => {
                    if is_kept() {
                        content.resize(*length, 0);
                    }
                }
            }
        }
        content
    }
}

fn overwrite(content: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    content.resize(content.len().max(end), 0);
    content[offset..end].copy_from_slice(data);
}

enum Descriptor {
    File { inode: Inode, position: usize },
    Directory(PathBuf),
}

/// All that a process has done to the files of a store, and the revisions that it has acknowledged.
#[derive(Default)]
pub(super) struct Disk {
    store: PathBuf,
    files: Vec<File>,
    /// The names that the process sees, relative to the store.
    names: BTreeMap<PathBuf, Inode>,
    name_changes: Vec<Logged<NameChange>>,
    descriptors: BTreeMap<usize, Descriptor>,
    acknowledgements: BTreeMap<Moment, Revision>,
}

impl Disk {
    /// Replays the calls of a process that has created the directory `store`.
    pub(super) fn replay(store: &Path, calls: impl Iterator<Item = Call>) -> Self {
        let mut disk = Self {
            store: store.to_owned(),
            ..Self::default()
        };
        for call in calls {
            match call.name.as_str() {
                "open" | "openat" => disk.open(&call),
                "rename" | "renameat" | "renameat2" => {
                    if let Ok([from, to]) = <[_; 2]>::try_from(disk.paths_in_store(&call)) {
                        disk.change_name(NameChange::Rename { from, to }, &call);
                    }
                }
                "unlink" | "unlinkat" => {
                    if let Some(path) = disk.paths_in_store(&call).pop() {
                        disk.change_name(NameChange::Remove(path), &call);
                    }
                }
                "write" if call.number(0) == STDOUT => {
                    if let Some(revision) = call.strings().find_map(parse_acknowledgement) {
                        disk.acknowledgements.insert(call.start, revision);
                    }
                }
                _ => disk.use_descriptor(&call),
            }
        }
        disk
    }

    fn paths_in_store(&self, call: &Call) -> Vec<PathBuf> {
        let relative = |path: PathBuf| Some(path.strip_prefix(&self.store).ok()?.to_owned());
        call.paths().into_iter().filter_map(relative).collect()
    }

    fn change_name(&mut self, change: NameChange, call: &Call) {
        change.apply(&mut self.names);
        self.name_changes.push(Logged::new(change, call));
    }

    fn open(&mut self, call: &Call) {
        self.descriptors.remove(&call.result);
        let Some(path) = self.paths_in_store(call).pop() else {
            return;
        };
        if call.has_flag("O_CREAT") && !self.names.contains_key(&path) {
            self.change_name(NameChange::Create(path.clone(), self.files.len()), call);
            self.files.push(File::default());
        }
        let descriptor = match self.names.get(&path) {
            Some(&inode) => Descriptor::File { inode, position: 0 },
            None => Descriptor::Directory(path),
        };
        self.descriptors.insert(call.result, descriptor);
    }

    fn use_descriptor(&mut self, call: &Call) {
        let is_sync = matches!(call.name.as_str(), "fsync" | "fdatasync");
        match self.descriptors.get_mut(&call.number(0)) {
            Some(Descriptor::Directory(path)) if is_sync => {
                for logged in &mut self.name_changes {
                    if logged.change.directory() == Some(path) {
                        logged.record_sync(call);
                    }
                }
            }
            Some(Descriptor::File { inode, .. }) if is_sync => {
                for logged in &mut self.files[*inode].changes {
                    logged.record_sync(call);
                }
            }
            Some(Descriptor::File { inode, position }) => {
                let file = &mut self.files[*inode];
                match call.name.as_str() {
                    "lseek" => *position = call.result,
                    "write" => {
                        file.write(*position, call);
                        *position += call.result;
                    }
                    "pwrite64" => file.write(call.number(3), call),
                    "ftruncate" => file.set_length(call.number(1), call),
                    "ioctl" if call.has_flag("FS_IOC_SETFLAGS") => {
                        file.has_sync_attribute = call.has_flag("FS_SYNC_FL");
                    }
                    _ => {}
                }
            }
            Some(Descriptor::Directory(_)) | None => {}
        }
    }

    /// The moments just after a change or an acknowledgement has begun.
    pub(super) fn moments(&self) -> Vec<Moment> {
        let file_changes = self.files.iter().flat_map(|file| &file.changes);
        let mut moments: Vec<_> = file_changes.map(|logged| logged.start).collect();
        moments.extend(self.name_changes.iter().map(|logged| logged.start));
        moments.extend(self.acknowledgements.keys());
        moments
    }

    /// The last revision that the process had acknowledged as durable at a moment, or 0.
    pub(super) fn acknowledged_revision(&self, moment: Moment) -> Revision {
        let last = self.acknowledgements.range(..=moment).next_back();
        last.map_or(0, |(_, revision)| *revision)
    }

    /// Creates a directory with the files that a loss of power at a moment could leave.
    pub(super) fn write_files_after_loss(
        &self,
        moment: Moment,
        random: &mut SplitMix64,
        directory: &Path,
    ) {
        let changes = &self.name_changes;
        let begun = changes.partition_point(|logged| logged.start <= moment);
        let last_durable = changes.iter().rposition(|logged| logged.is_durable(moment));
        let durable = last_durable.map_or(0, |index| index + 1);
        let kept = durable + random.below((begun - durable + 1) as u64) as usize;
        let mut names = BTreeMap::new();
        for logged in &changes[..kept] {
            logged.change.apply(&mut names);
        }
        fs::create_dir(directory).unwrap();
        for (name, inode) in names {
            let path = directory.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, self.files[inode].content_after_loss(moment, random)).unwrap();
        }
    }
}
