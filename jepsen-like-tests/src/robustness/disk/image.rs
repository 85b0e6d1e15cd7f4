//! An in-memory file system that tracks which data is durable.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::ops::Range;

use rand::RngExt;

/// The inode number that FUSE expects for the root directory.
pub const ROOT_INODE: u64 = 1;
/// The capacity of a disk.
const MAX_BYTES: usize = 1 << 30;

/// A file system error. The FUSE adapter converts it to an errno.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    NoSuchEntry,
    Exists,
    NotADirectory,
    IsADirectory,
    NotEmpty,
    Full,
    NoPower,
}

type DirectoryEntries = BTreeMap<OsString, u64>;

#[derive(Clone, Debug)]
enum InodeContents {
    File {
        current: Vec<u8>,
        /// The contents that survive a power loss.
        durable: Vec<u8>,
        /// A range that covers every byte modified since the last fsync.
        dirty: Option<Range<usize>>,
    },
    Directory {
        current: DirectoryEntries,
        durable: DirectoryEntries,
    },
}

#[derive(Clone, Debug)]
struct Inode {
    contents: InodeContents,
    mode: u32,
    parent: u64,
    name: OsString,
    /// Whether a directory entry for this inode survives a power loss.
    has_durable_name: bool,
}

/// The attributes that `stat` returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InodeMetadata {
    pub number: u64,
    pub is_directory: bool,
    pub size: u64,
    pub mode: u32,
}

/// An fsync that has started but not completed.
#[derive(Debug)]
pub struct PendingFsync {
    number: u64,
    epoch: u64,
    length: usize,
    from: usize,
    bytes: Vec<u8>,
}

/// An in-memory disk that tracks which data has been fsynced. [`DiskImage::discard_unsynced`] drops the rest.
///
/// Directory entries behave as on common journaling file systems. An fsync of a new file also makes its name and those of its
/// ancestors durable. A rename or removal is durable only after an fsync of the directory.
#[derive(Debug)]
pub struct DiskImage {
    inodes: HashMap<u64, Inode>,
    next_number: u64,
    epoch: u64,
    powered: bool,
    used_bytes: usize,
}

impl Default for DiskImage {
    fn default() -> Self {
        let root = Inode {
            contents: InodeContents::Directory {
                current: DirectoryEntries::new(),
                durable: DirectoryEntries::new(),
            },
            mode: 0o755,
            parent: ROOT_INODE,
            name: OsString::new(),
            has_durable_name: true,
        };
        Self {
            inodes: HashMap::from([(ROOT_INODE, root)]),
            next_number: ROOT_INODE + 1,
            epoch: 0,
            powered: true,
            used_bytes: 0,
        }
    }
}

impl DiskImage {
    fn inode(&self, number: u64) -> Result<&Inode, DiskError> {
        self.inodes.get(&number).ok_or(DiskError::NoSuchEntry)
    }

    fn entries(&self, directory: u64) -> Result<&DirectoryEntries, DiskError> {
        match &self.inode(directory)?.contents {
            InodeContents::Directory { current, .. } => Ok(current),
            InodeContents::File { .. } => Err(DiskError::NotADirectory),
        }
    }

    fn entries_mut(&mut self, directory: u64) -> Result<&mut DirectoryEntries, DiskError> {
        let inode = self
            .inodes
            .get_mut(&directory)
            .ok_or(DiskError::NoSuchEntry)?;
        match &mut inode.contents {
            InodeContents::Directory { current, .. } => Ok(current),
            InodeContents::File { .. } => Err(DiskError::NotADirectory),
        }
    }

    /// Returns an inode's attributes for `stat`.
    pub fn metadata(&self, number: u64) -> Result<InodeMetadata, DiskError> {
        let inode = self.inode(number)?;
        let (is_directory, size) = match &inode.contents {
            InodeContents::File { current, .. } => (false, current.len() as u64),
            InodeContents::Directory { .. } => (true, 0),
        };
        Ok(InodeMetadata {
            number,
            is_directory,
            size,
            mode: inode.mode,
        })
    }

    pub fn lookup(&self, directory: u64, name: &OsStr) -> Result<InodeMetadata, DiskError> {
        let number = self.entries(directory)?.get(name);
        self.metadata(*number.ok_or(DiskError::NoSuchEntry)?)
    }

    /// Returns the name and attributes of every entry in a directory.
    pub fn list(&self, directory: u64) -> Result<Vec<(OsString, InodeMetadata)>, DiskError> {
        let entries = self.entries(directory)?.iter();
        entries
            .map(|(name, number)| Ok((name.clone(), self.metadata(*number)?)))
            .collect()
    }

    /// Creates a file or a directory.
    pub fn create(
        &mut self,
        directory: u64,
        name: &OsStr,
        mode: u32,
        is_directory: bool,
    ) -> Result<InodeMetadata, DiskError> {
        if self.entries(directory)?.contains_key(name) {
            return Err(DiskError::Exists);
        }
        let number = self.next_number;
        self.next_number += 1;
        let contents = if is_directory {
            InodeContents::Directory {
                current: DirectoryEntries::new(),
                durable: DirectoryEntries::new(),
            }
        } else {
            InodeContents::File {
                current: Vec::new(),
                durable: Vec::new(),
                dirty: None,
            }
        };
        let inode = Inode {
            contents,
            mode: mode & 0o7777,
            parent: directory,
            name: name.to_owned(),
            has_durable_name: false,
        };
        self.inodes.insert(number, inode);
        self.entries_mut(directory)?.insert(name.to_owned(), number);
        self.metadata(number)
    }

    /// Removes a directory entry. The inode is freed only if it is still unreachable after a power loss.
    pub fn remove(
        &mut self,
        directory: u64,
        name: &OsStr,
        is_directory: bool,
    ) -> Result<(), DiskError> {
        let metadata = self.lookup(directory, name)?;
        match (is_directory, metadata.is_directory) {
            (false, true) => return Err(DiskError::IsADirectory),
            (true, false) => return Err(DiskError::NotADirectory),
            (true, true) if !self.entries(metadata.number)?.is_empty() => {
                return Err(DiskError::NotEmpty);
            }
            _ => {}
        }
        self.entries_mut(directory)?.remove(name);
        Ok(())
    }

    /// Renames an entry, replacing any existing target.
    pub fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), DiskError> {
        let metadata = self.lookup(from.0, from.1)?;
        if let Ok(old) = self.lookup(to.0, to.1)
            && old.is_directory
            && !self.entries(old.number)?.is_empty()
        {
            return Err(DiskError::NotEmpty);
        }
        self.entries_mut(from.0)?.remove(from.1);
        self.entries_mut(to.0)?
            .insert(to.1.to_owned(), metadata.number);
        if let Some(inode) = self.inodes.get_mut(&metadata.number) {
            inode.parent = to.0;
            inode.name = to.1.to_owned();
        }
        Ok(())
    }

    pub fn read(&self, number: u64, offset: u64, size: u32) -> Result<&[u8], DiskError> {
        let InodeContents::File { current, .. } = &self.inode(number)?.contents else {
            return Err(DiskError::IsADirectory);
        };
        let from = usize::try_from(offset)
            .unwrap_or(usize::MAX)
            .min(current.len());
        let to = from.saturating_add(size as usize).min(current.len());
        Ok(&current[from..to])
    }

    pub fn write(&mut self, number: u64, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let from = usize::try_from(offset).map_err(|_| DiskError::Full)?;
        let to = from.checked_add(data.len()).ok_or(DiskError::Full)?;
        self.modify_file(
            number,
            |current| {
                if current.len() < to {
                    current.resize(to, 0);
                }
                current[from..to].copy_from_slice(data);
                from..to
            },
            to,
        )
    }

    /// Truncates or extends a file.
    pub fn set_size(&mut self, number: u64, size: u64) -> Result<(), DiskError> {
        let size = usize::try_from(size).map_err(|_| DiskError::Full)?;
        self.modify_file(
            number,
            |current| {
                let before = current.len();
                current.resize(size, 0);
                before.min(size)..before.max(size)
            },
            size,
        )
    }

    pub fn set_mode(&mut self, number: u64, mode: u32) -> Result<(), DiskError> {
        let inode = self.inodes.get_mut(&number).ok_or(DiskError::NoSuchEntry)?;
        inode.mode = mode & 0o7777;
        Ok(())
    }

    fn modify_file(
        &mut self,
        number: u64,
        action: impl FnOnce(&mut Vec<u8>) -> Range<usize>,
        length: usize,
    ) -> Result<(), DiskError> {
        let free_bytes = MAX_BYTES.saturating_sub(self.used_bytes);
        let inode = self.inodes.get_mut(&number).ok_or(DiskError::NoSuchEntry)?;
        let InodeContents::File { current, dirty, .. } = &mut inode.contents else {
            return Err(DiskError::IsADirectory);
        };
        let before = current.len();
        if length.saturating_sub(before) > free_bytes {
            return Err(DiskError::Full);
        }
        let touched = action(current);
        *dirty = Some(match dirty.take() {
            Some(range) => range.start.min(touched.start)..range.end.max(touched.end),
            None => touched,
        });
        self.used_bytes = self.used_bytes + current.len() - before;
        Ok(())
    }

    /// Whether the file belongs to a manager's Raft log.
    pub fn is_log_file(&self, number: u64) -> bool {
        let inode = self.inode(number);
        inode.is_ok_and(|inode| inode.name.as_encoded_bytes().ends_with(b".wal"))
    }

    /// Captures the data that an fsync must write. It becomes durable only in [`DiskImage::finish_sync`].
    pub fn begin_sync(&mut self, number: u64) -> Result<Option<PendingFsync>, DiskError> {
        let inode = self.inodes.get_mut(&number).ok_or(DiskError::NoSuchEntry)?;
        let InodeContents::File { current, dirty, .. } = &mut inode.contents else {
            return Ok(None);
        };
        let dirty = dirty.take().unwrap_or(0..0);
        let (from, to) = (dirty.start.min(current.len()), dirty.end.min(current.len()));
        Ok(Some(PendingFsync {
            number,
            epoch: self.epoch,
            length: current.len(),
            from,
            bytes: current[from..to].to_vec(),
        }))
    }

    /// Makes the captured data durable, unless the power was cut since the fsync began.
    pub fn finish_sync(&mut self, sync: &PendingFsync) -> Result<(), DiskError> {
        if sync.epoch != self.epoch || !self.powered {
            return Err(DiskError::NoPower);
        }
        let Some(inode) = self.inodes.get_mut(&sync.number) else {
            return Ok(());
        };
        if let InodeContents::File { durable, .. } = &mut inode.contents {
            durable.resize(sync.length, 0);
            let to = sync.from + sync.bytes.len();
            durable[sync.from..to].copy_from_slice(&sync.bytes);
        }
        self.persist_name(sync.number);
        Ok(())
    }

    /// Makes the directory entries of a new inode and of its ancestors durable.
    fn persist_name(&mut self, number: u64) {
        let mut number = number;
        while let Some(inode) = self.inodes.get_mut(&number) {
            if inode.has_durable_name {
                return;
            }
            inode.has_durable_name = true;
            let (parent, name) = (inode.parent, inode.name.clone());
            let Some(parent_inode) = self.inodes.get_mut(&parent) else {
                return;
            };
            if let InodeContents::Directory { current, durable } = &mut parent_inode.contents
                && current.get(&name) == Some(&number)
            {
                durable.insert(name, number);
            }
            number = parent;
        }
    }

    /// Fsyncs a directory, which makes its entries durable.
    pub fn sync_directory(&mut self, directory: u64) -> Result<(), DiskError> {
        if !self.powered {
            return Err(DiskError::NoPower);
        }
        let children: Vec<u64> = self.entries(directory)?.values().copied().collect();
        if let Some(InodeContents::Directory { current, durable }) = self
            .inodes
            .get_mut(&directory)
            .map(|inode| &mut inode.contents)
        {
            durable.clone_from(current);
        }
        for number in children {
            if let Some(inode) = self.inodes.get_mut(&number) {
                inode.has_durable_name = true;
            }
        }
        self.persist_name(directory);
        Ok(())
    }

    /// Makes every fsync fail from now on, so that a process that is still running cannot acknowledge data that is about to be
    /// lost.
    pub fn cut_power(&mut self) {
        self.powered = false;
    }

    /// Discards everything that was not fsynced, and restores the power. A random prefix of appended data may survive.
    pub fn discard_unsynced(&mut self, rng: &mut impl RngExt) {
        self.epoch += 1;
        self.powered = true;
        // Sort the inodes, so that the same seed has the same effect on each file.
        let mut numbers: Vec<u64> = self.inodes.keys().copied().collect();
        numbers.sort_unstable();
        for number in numbers {
            let Some(inode) = self.inodes.get_mut(&number) else {
                continue;
            };
            match &mut inode.contents {
                InodeContents::File {
                    current,
                    durable,
                    dirty,
                } => {
                    let appended = current.len() > durable.len() && current.starts_with(durable);
                    if appended && rng.random_bool(0.3) {
                        current.truncate(rng.random_range(durable.len()..=current.len()));
                        durable.clone_from(current);
                    } else {
                        current.clone_from(durable);
                    }
                    *dirty = None;
                }
                InodeContents::Directory { current, durable } => current.clone_from(durable),
            }
        }
        self.remove_unreachable();
    }

    fn remove_unreachable(&mut self) {
        let mut reachable = HashSet::from([ROOT_INODE]);
        let mut pending = vec![ROOT_INODE];
        while let Some(number) = pending.pop() {
            if let Some(InodeContents::Directory { current, .. }) =
                self.inodes.get(&number).map(|it| &it.contents)
            {
                pending.extend(current.values().filter(|child| reachable.insert(**child)));
            }
        }
        self.inodes.retain(|number, _| reachable.contains(number));
        let size = |inode: &Inode| match &inode.contents {
            InodeContents::File { current, .. } => current.len(),
            InodeContents::Directory { .. } => 0,
        };
        self.used_bytes = self.inodes.values().map(size).sum();
    }
}
